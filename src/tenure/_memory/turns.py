"""`HeldWrites`: the writes that wait for turns. The rules are those of `_store/held_writes.pyx`.

The compiled store undoes a request that turns out to change a covered key. This one looks at the keys that it names.
"""

from typing import NamedTuple

from tenure._api.codec_python import REDIS, TRANSACTION_EXTENDED
from tenure._api.cross_group.turn_ranges import EXCLUSIVE, MAX_TURN_MS, TurnRanges, is_turn_name
from tenure._memory.locks import Grant, is_held
from tenure._memory.state import LOCKS
from tenure._memory.transactions import check_reads, check_sizes, read_writes
from tenure._memory.wire import CommandError, Reader
lazy from tenure._memory.state import State

# For each command that writes, the arguments that are keys.
WRITTEN_KEYS = dict.fromkeys([b"APPEND", b"EXPIRE", b"GETDEL", b"INCRBY", b"PERSIST", b"PEXPIRE", b"SET"], slice(1)) | {
    b"DEL": slice(None),
    b"MSET": slice(None, None, 2),
    b"TENURE.COUNT": slice(None, None, 3),
}


class Write(NamedTuple):
    """What a request may change.

    Attributes:
        keys: None for all keys of the database.
        rank: the highest token that the request waits for.
        has_read: whether it commits a transaction that has read something, and so obeys ordinary turns too.
    """

    database: int
    keys: list[bytes] | None
    rank: int
    has_read: bool = False


def parse_write(state: State, request: bytes) -> Write:
    """Parse a command or a transaction that arrives now."""
    fields, rank = Reader(request), state.version
    if fields.number() == REDIS:
        _protocol, database = fields.number(), fields.number()
        name, *arguments = (fields.string() for _ in range(fields.number()))
        return Write(database, None if name == b"FLUSHDB" else arguments[WRITTEN_KEYS.get(name, slice(0))], rank)
    is_extended, database = divmod(fields.number(), TRANSACTION_EXTENDED)
    if any(changes := check_reads(state, database, fields)):
        return Write(database, [], rank)
    for _ in range(fields.number() if is_extended else 0):
        name, token, holder = fields.string(), fields.number(), fields.number()
        if is_turn_name(name) and is_held(state, name, token, holder):
            rank = token - 1
    pairs = [(key, value) for key, _, value, _ in read_writes(fields)]
    try:
        check_sizes(pairs)
    except CommandError:  # the commit raises, which must happen in its own caller's thread
        return Write(database, [], rank)
    return Write(database, [key for key, _ in pairs], rank, bool(changes))


class HeldWrites:
    """The waiting writes of one machine, in order of arrival."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._names: set[bytes] = set()  # includes the names of all turns that are held
        self._waiting: dict[int, tuple[bytes, Write]] = {}

    def note_lock_request(self, name: bytes) -> None:
        """Call for each lock request, so that no write has to search all locks for turns."""
        if is_turn_name(name):
            self._names.add(name)

    def hold(self, waiter_id: int, request: bytes) -> bool:
        """Queue a command or a transaction if it must wait. Returns whether it must."""
        if self._names:
            self._names = {name for name in self._names if name in self._state.databases[LOCKS]}
        if self._names and self._must_wait(write := parse_write(self._state, request)):
            self._waiting[waiter_id] = (request, write)
            return True
        return False

    def released(self) -> list[tuple[int, bytes]]:
        """Remove and return the waiter ids and requests that wait no longer."""
        waiter_ids = [waiter_id for waiter_id, (_, write) in self._waiting.items() if not self._must_wait(write)]
        return [(waiter_id, self._waiting.pop(waiter_id)[0]) for waiter_id in waiter_ids]

    def forget(self, waiter_id: int) -> None:
        """Cancel a request if it is waiting."""
        self._waiting.pop(waiter_id, None)

    def _must_wait(self, write: Write) -> bool:
        held = self._state.databases[LOCKS]
        for grant in (Grant.decode(held[name].value) for name in self._names if name in held):
            applies = grant.token <= write.rank and (write.has_read or grant.note.endswith(EXCLUSIVE))
            if applies and self._state.now_ms < grant.granted_ms + MAX_TURN_MS:
                cover = TurnRanges.decode(grant.note)
                if cover.database == write.database and (write.keys is None or any(map(cover.contains, write.keys))):
                    return True
        return False
