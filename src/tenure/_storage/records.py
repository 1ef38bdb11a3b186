"""Python representations of the log's records, for tests and tools."""

from typing import NamedTuple


class HardState(NamedTuple):
    """The state that a member must keep across restarts."""

    term: int = 0
    vote: int = 0
    commit: int = 0  # the highest index known to be committed
    promise_bound_ns: int = 0  # the length of the member's longest promise
    founders: int = 0  # digest of the member list in the founding vote
    group_nonce: int = 0  # identifies the group that the entries belong to
    word_term: int = 0  # the last acknowledged entry, if the log no longer reaches it
    word_index: int = 0


class Entry(NamedTuple):
    """One entry of a group's log."""

    term: int
    index: int  # type: ignore[assignment]  # hides tuple.index, which is never needed here
    data: bytes = b""
    kind: int = 0


class Snapshot(NamedTuple):
    """The index at which a group's log starts, and the membership there."""

    index: int  # type: ignore[assignment]  # hides tuple.index, which is never needed here
    term: int
    voters: tuple[int, ...] = ()
    outgoing: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()
    learners_next: tuple[int, ...] = ()
    auto_leave: bool = False


class RecoveredGroup(NamedTuple):
    """A group's state as recovered from the log. The entries follow the snapshot."""

    hard: HardState
    snapshot: Snapshot | None
    entries: list[Entry]


class Record(NamedTuple):
    """One record of a batch: `what` is "hard_state", "entry", "snapshot", "last_index" or "oldest_needed"."""

    what: str
    group: int
    repeated: bool  # copied from an older segment; used only if that segment is gone
    value: HardState | Entry | Snapshot | int
    size: int  # payload size of an entry, even if the payload was not read


class Batch(NamedTuple):
    """The records that were written and synced together."""

    offset: int
    size: int
    number: int
    synced: int  # how much of the log was durable when the batch was written
    closes: bool  # whether this is the segment's last batch
    records: list[Record]


class Segment(NamedTuple):
    """One log file, as far as it has been read."""

    name: str
    sequence: int
    size: int
    capacity: int
    oldest_needed: int
    end: int  # the end of its last intact batch
    batches: int
    closed: bool
    torn: bool  # whether invalid data follows `end`
