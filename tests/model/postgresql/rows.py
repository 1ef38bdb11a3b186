"""What instances and the database exchange. A row carries the whole state after it, so a snapshot is just a row."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

Prefix = Enum("Prefix", "OPEN LEASED CLOSING")
Kind = Enum("Kind", "SET SET_WITH_TTL SET_IF_EVEN LOCK UNLOCK")
Answer = Enum("Answer", "DONE REFUSED TIMEOUT")


class Identity(NamedTuple):
    """A failover changes both numbers, a restart only the second, and a restore only the first."""

    timeline: int = 0
    start: int = 0


class Reading(NamedTuple):
    """The database's clock, and an instance's wall clock when that reading arrived."""

    database: float = 0.0
    wall: float = 0.0


class Row(NamedTuple):
    """One key below a prefix, and one lock. Times are the group's."""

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
    closed_at: float = 0.0  # when it was made, by the wall clock; only a broken rule reads it
    seen_closing: float | None = None  # the time of a row whose author had seen that row committed
    holder: int = 0  # the id of the request that took the lock
    lock_ends: float = 0.0
    answers: tuple[tuple[int, Answer], ...] = ()


class Post(NamedTuple):
    """A request that other instances may evaluate."""

    id: int
    kind: Kind
    holder: int  # whose lock an UNLOCK releases
    after: int  # the last row that its owner had applied
    epoch: Identity
    ends: float
    waits: bool


class Statement(NamedTuple):
    """Append `row` if `last` is the last one. Otherwise keep the posts, and return what is newer."""

    last: Row
    identity: Identity
    row: Row | None
    posts: tuple[Post, ...]


class Reply(NamedTuple):
    """`rows` is None if the instance's last row is gone. It then loads `snapshot`."""

    rows: tuple[Row, ...] | None
    snapshot: Row
    posts: tuple[Post, ...]
    identity: Identity
    clock: float
    mistimed: bool  # the row was refused for its time
    is_read_only: bool
