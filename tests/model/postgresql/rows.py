"""Messages between instances and the database. Each row holds the full state, so a snapshot is just a row."""

from enum import Enum
from typing import NamedTuple

Prefix = Enum("Prefix", "OPEN LEASED CLOSING")
Kind = Enum("Kind", "SET SET_WITH_TTL SET_IF_EVEN LOCK UNLOCK")
Answer = Enum("Answer", "DONE REFUSED TIMEOUT")


class Identity(NamedTuple):
    """Identifies the database. A restore changes the first field, a restart the second, a failover both."""

    timeline: int = 0
    start: int = 0


class Reading(NamedTuple):
    """The database's clock, and an instance's wall clock when that reading arrived."""

    database: float = 0.0
    wall: float = 0.0


class Row(NamedTuple):
    """The full state: one key under a prefix, and one lock. Times are in group time."""

    n: int = 0
    hash: int = 0
    previous: int = 0
    epoch: Identity = Identity()
    time: float = 0.0
    skew: float = 0.0  # the database's clock minus the group's time
    slack: float = 0.0
    reading: Reading = Reading()
    version: int = 0
    value: int = 0  # the id of the request that wrote it, negated once it has expired
    value_ends: float | None = None
    prefix: Prefix = Prefix.OPEN
    closed_by: int = 0  # the hash of the latest closing row
    closed_at: float = 0.0  # wall time of that row; read only if a rule is disabled
    seen_closing: float | None = None  # time of a row whose writer had seen the closing row commit
    holder: int = 0  # the id of the request that took the lock
    lock_ends: float = 0.0
    answers: tuple[tuple[int, Answer], ...] = ()


class Post(NamedTuple):
    """A request that other instances may evaluate."""

    id: int
    kind: Kind
    holder: int  # whose lock an UNLOCK releases
    after: int  # the last row that the requester had applied
    epoch: Identity
    ends: float
    waits: bool


class Statement(NamedTuple):
    """Appends `row` if `last` ends the log. Otherwise stores the posts and returns the newer rows."""

    last: Row
    identity: Identity
    row: Row | None
    posts: tuple[Post, ...]


class Reply(NamedTuple):
    """A statement's result. If the instance's last row is gone, `rows` is None and `snapshot` is used."""

    rows: tuple[Row, ...] | None
    snapshot: Row
    posts: tuple[Post, ...]
    identity: Identity
    clock: float
    mistimed: bool  # the row's timestamp was rejected
    is_read_only: bool
