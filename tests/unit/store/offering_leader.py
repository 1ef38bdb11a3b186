"""A leader that can hold requests back, as it does during a turn or a claim."""

import itertools

from tenure._api.codec_python import encode_lock
from tenure._api.cross_group.turn_ranges import TurnRanges, range_of_key, turn_name
from tenure._redis.codec import encode
from tenure._store import deduplication, locks, transaction

UNORDERED_LANE = 0xFFFF


class Leader:
    """Offers requests at a time that only the test advances."""

    def __init__(self, machine) -> None:
        self.machine, self.now_ms = machine, machine.now_ms() + 3_600_000
        self.answers = {}  # by waiter id, in the order in which they were given
        self._numbers = itertools.count(1)

    def offer(self, request: bytes, *, lane: int = UNORDERED_LANE) -> int:
        waiter_id = deduplication.in_lane(next(self._numbers), lane)
        if (answer := self.machine.offer(waiter_id, request, self.now_ms)) is not None:
            self.answers[waiter_id] = answer
        self.advance(0)
        return waiter_id

    def advance(self, by_ms: int) -> None:
        self.now_ms += by_ms
        self.answers |= self.machine.catch_up(self.now_ms)

    def command(self, text: str, *, database: int = 0, **options) -> int:
        return self.offer(encode(text.encode().split(), database), **options)

    def waits(self, text: str, **options) -> bool:
        return self.command(text, **options) not in self.answers

    def take(self, *covered, name=b"", ttl_ms=250, note=None):
        """Take a turn, and return its proof. `covered` are keys and ranges."""
        cover = TurnRanges(0).extended(range_of_key(one) if isinstance(one, bytes) else one for one in covered)
        name, holder = turn_name(name), next(self._numbers)
        waiter_id = self.offer(encode_lock(locks.ACQUIRE, name, holder, ttl_ms, 0, note or cover.encode()))
        return name, locks.decode(self.answers[waiter_id]), holder

    def release(self, proof) -> None:
        self.offer(locks.encode(locks.RELEASE, proof[0], proof[2]))

    def commit(self, key: bytes, *proofs, reads=()) -> int:
        return self.offer(transaction.encode(0, 1 << 60, dict(reads), [], {key: (b"new", 0)}, proofs))

    def status(self, waiter_id: int) -> int:
        return transaction.decode(self.answers[waiter_id])[0]
