"""`Database`: strings in another Redis database than 0, over any backend. Any thread.

Reads follow the rules of `reads.py`. `Backend.query` knows only database 0, so a read without a replica travels inside
`TENURE.CALL`, and the leader answers it. Only requests that members accept from `tenure.connect` are sent there.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tenure._api import commands, reads, spans
from tenure._api.codec import UNDECIDED, LeaseReads, encode, transaction
from tenure._api.commands import deadline_of, left_of, outcome
from tenure.errors import Timeout

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from tenure._api.backend import Backend
    from tenure._store.held_state import Snapshot
    from tenure._store.reading import View

__all__ = ["DATABASES", "Database"]

DATABASES = 16
PAGE = b"1000"
SLOWEST_CLOCK = 7 / 8
MAX_ATTEMPTS = 10_000  # each removes 200 expired keys


class Database:
    """`timeout_s` limits each call; None: the backend's own limit."""

    def __init__(self, backend: Backend, number: int, timeout_s: float | None = None) -> None:
        self._backend = backend
        self._number = number
        self._timeout_s = timeout_s

    # ----------------------------------------------------------------------------------------------------------- reads

    def get_now(self, key: bytes, max_age_s: float | None) -> Any:
        """Return a value, or None without one, or `UNDECIDED` instead of waiting."""
        if max_age_s and (state := self._recent(max_age_s)) is not None:
            return state.get(key, self._number)
        view = self._backend.view(leased=True) or self._covering([key])
        return UNDECIDED if view is None else view.get(key, False, self._number)

    def get(self, key: bytes, max_age_s: float | None) -> bytes | None:
        """As `KeyValue.get`."""
        found = self.get_now(key, max_age_s)
        value: bytes | None = self.get_many([key], None)[0] if found is UNDECIDED else found
        return value

    def get_many(self, keys: list[bytes], max_age_s: float | None) -> list[bytes | None]:
        """As `KeyValue.get_many`."""
        if not keys:
            return []
        if max_age_s and (state := self._recent(max_age_s)) is not None:
            return [state.get(key, self._number) for key in keys]
        return list(self._read(lambda view, confirmed: view.get_many(keys, confirmed, self._number), b"MGET", keys))

    def ttl_ms(self, key: bytes) -> int | None:
        """Return the remaining TTL: -1 if the key has none, None without the key."""
        found = self._read(lambda view, confirmed: view.ttl_ms(key, confirmed, self._number), b"PTTL", [key])
        return None if found in (None, reads.NO_KEY) else int(found)

    def _recent(self, max_age_s: float) -> Snapshot | None:
        """Like `reads.recent_state`. A state that still shows an expired key is at least as old as that expiry."""
        if self._backend.view() is None:
            return None
        found = LeaseReads(*self._backend.lease_source)._hold_now(max_age_s)
        if found is UNDECIDED or found[0].overdue_ms(self._number) >= max_age_s * SLOWEST_CLOCK * 1000:
            return None
        return found[0]

    def _covering(self, keys: list[bytes]) -> View | None:
        """Return the replica under a lease, or under a grant if no write under way touches these keys."""
        view = LeaseReads(*self._backend.lease_source)._view_now(keys)
        return None if view is UNDECIDED else view

    def _read(self, look: Callable[[View, bool], Any], command: bytes, keys: list[bytes]) -> Any:
        backend, deadline = self._backend, deadline_of(self._timeout_s)
        view = self._covering(keys) or backend.fence(deadline)
        if view is not None:
            if (found := look(view, False)) is not UNDECIDED:
                return found
            with reads.as_a_read():
                spans.send(backend, encode([b"EXISTS", *keys], self._number), left_of(deadline))
            if (view := backend.fence(deadline)) is not None:
                return look(view, True)
        return self._ask_leader([command, *keys], left_of(deadline))

    def _ask_leader(self, command: list[bytes], timeout_s: float | None) -> Any:
        return outcome(spans.query(self._backend, [b"TENURE.CALL", encode(command, self._number)], timeout_s))

    # ---------------------------------------------------------------------------------------------------------- writes

    def write(self, *command: bytes) -> Any:
        """Send a Redis command on strings or keys, and return its reply."""
        return outcome(spans.send(self._backend, encode(command, self._number), self._timeout_s))

    def set_many(self, pairs: Mapping[bytes, bytes], ttl_ms: int) -> None:
        """Set several keys at once; a TTL of 0 is none."""
        if not ttl_ms:
            self.write(b"MSET", *(part for pair in pairs.items() for part in pair))
            return
        request = transaction.encode(self._number, 0, {}, [], {key: (value, ttl_ms) for key, value in pairs.items()})
        deadline = deadline_of(self._timeout_s)
        for _ in range(MAX_ATTEMPTS):  # the leader refuses a transaction while many expired keys are left
            said, _ = transaction.decode(spans.send(self._backend, request, left_of(deadline)))
            if said == transaction.FULL:
                raise commands.refusal("OOM")
            if said == transaction.DONE:
                return
        raise Timeout("the leader is still removing expired keys: try again")

    def increment(self, key: bytes, delta: int) -> int | None:
        """Add to an existing number. Returns None without the key. A key that expires meanwhile gets its TTL again."""
        amount = commands.number(commands.checked_delta(delta))
        deadline = deadline_of(self._timeout_s)
        if (left_ms := self.ttl_ms(key)) is None:
            return None
        write = Database(self._backend, self._number, left_of(deadline)).write
        if left_ms < 0:
            return commands.as_int(write(b"INCRBY", key, amount))
        return commands.counted(write(b"TENURE.COUNT", key, amount, commands.number(max(left_ms, 1)))[0])[0]

    def clear(self) -> None:
        """Delete all keys: at once where a replica is at hand, and otherwise page by page."""
        if self._backend.fence(deadline_of(self._timeout_s)) is not None:
            self.write(b"FLUSHDB")
            return
        cursor = None
        while cursor != b"0":
            cursor, keys = self._ask_leader([b"SCAN", cursor or b"0", b"COUNT", PAGE], self._timeout_s)
            if keys:
                self.write(b"DEL", *keys)
