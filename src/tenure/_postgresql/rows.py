"""The stored formats: a row of the log, and a post. Numbers are big-endian, and instants are milliseconds.

    row      format u8 = 1, time i64, skew i64, ahead i64; then records until the end
    record   kind u8, size u32, and that many bytes. A release skips an unknown kind from 128 on, and stops at another.
    post     release u16, id i64, epoch u64, after i64, arrival i64, end i64; then the request

`Record` lists the kinds. A snapshot stores its `Ledger` as the row that would make it from nothing.
"""

from __future__ import annotations

import enum
import hashlib
import struct
from dataclasses import dataclass, field
from typing import NamedTuple

__all__ = ["RELEASE", "Answer", "Epoch", "Post", "Prefix", "Row", "Server", "State", "Status", "Unknown", "chained"]

FORMAT = 1
RELEASE = 2  # of the requests. It rises when the store sends one that an earlier release would refuse or misread.
OPTIONAL = 128
REVOCATION = b"\4\4"  # the language and the kind of that request

HEAD = struct.Struct("!Bqqq")
RECORD = struct.Struct("!BI")
ANSWER = struct.Struct("!qB")
EPOCH = struct.Struct("!QqqIqI")
PREFIX = struct.Struct("!BI")
INSTANT = struct.Struct("!q")
POST = struct.Struct("!HqQqqq")


class Record:
    """The kinds of records."""

    EFFECTS = 1  # an entry of the store's log
    ANSWER = 2  # id of the request i64, `Status` u8, the store's answer
    EPOCH = 3  # version u64, grants from i64, and the server: start i64, table u32, system i64, timeline u32
    PREFIX = 4  # state u8, length of its lease u32, the prefix
    KINDS = 5  # u8: the highest kind of effect that may be written
    ATTEMPT = 6  # u8: 1 if the row's author writes a snapshot of it, 0 if it checks the last attempt
    ARRIVAL = 128  # i64, after an epoch: see `Epoch.arrival`
    SEEN = 129  # time i64, a prefix: its closing row had been seen committed before that time


class Status:
    """What has become of a request. Only after DONE it may have changed something."""

    DONE = 0
    TIMEOUT = 1
    MALFORMED = 2
    TOO_LARGE = 3
    NO_MEMORY = 4
    PAUSED = 5  # a lock was not granted, because of a failover


class Unknown(Exception):
    """A row has something that this release does not know. The text names it."""


class Answer(NamedTuple):
    """A `Status`, and the store's answer."""

    status: int
    value: bytes = b""


class Server(NamedTuple):
    """A running PostgreSQL, with a store's table. The last two fields are 0 where they cannot be read.

    Attributes:
        table: the second number of the function `identity`, which each restore changes.
    """

    started_us: int = 0
    table: int = 0
    system: int = 0
    timeline: int = 0

    @property
    def identity(self) -> bytes:
        """What each reply says about its server."""
        return b"%d/%d" % self[:2]

    def continues(self, former: Server) -> bool:
        """Whether it is known to be `former` after a restart."""
        return self.timeline != 0 and self[1:] == former[1:]


class Epoch(NamedTuple):
    """The rows of one server. It is known by the store's version at its beginning.

    Attributes:
        arrival: the version of the first epoch on this server, if only restarts have followed it. Otherwise 0.
    """

    version: int = 0
    grants_from_ms: int = 0
    server: Server = Server()
    arrival: int = 0

    @property
    def first_version(self) -> int:
        """The version at which the store came to this server."""
        return self.arrival or self.version


class State(enum.IntEnum):
    """Of a prefix. Readers use memory while it is leased, and writers wait until it is open."""

    OPEN = 0
    LEASED = 1
    CLOSING = 2


class Prefix(NamedTuple):
    """The state of a prefix, and the length of its lease."""

    state: State
    lease_ms: int = 0

    @property
    def is_leased(self) -> bool:
        """Whether readers may begin to rely on it."""
        return self.state is State.LEASED


@dataclass(slots=True)
class Row:
    """One step of the store. An epoch begins before the effects.

    Attributes:
        time_ms: the group's time.
        skew_ms: the database's clock minus the group's time.
        ahead_ms: the database's clock minus the wall clock of the row's author, or a little less.
        seen_ms: for closing prefixes, a time from which any instance may count its wait (rule 15).
    """

    time_ms: int
    skew_ms: int
    ahead_ms: int
    effects: bytes = b""
    answers: dict[int, Answer] = field(default_factory=dict)
    prefixes: dict[bytes, Prefix] = field(default_factory=dict)
    epoch: Epoch | None = None
    kinds: int | None = None
    attempt: bool | None = None
    seen_ms: dict[bytes, int] = field(default_factory=dict)

    def encode(self) -> bytes:
        """Return the stored form."""
        records = [
            (Record.ANSWER, ANSWER.pack(number, status) + value) for number, (status, value) in self.answers.items()
        ]
        records += [(Record.PREFIX, PREFIX.pack(*one) + prefix) for prefix, one in self.prefixes.items()]
        if self.epoch is not None:
            records.append((Record.EPOCH, EPOCH.pack(*self.epoch[:2], *self.epoch.server)))
            if self.epoch.arrival:
                records.append((Record.ARRIVAL, INSTANT.pack(self.epoch.arrival)))
        if self.seen_ms:
            records += [(Record.SEEN, INSTANT.pack(at_ms) + prefix) for prefix, at_ms in self.seen_ms.items()]
        if self.kinds is not None:
            records.append((Record.KINDS, bytes([self.kinds])))
        if self.attempt is not None:
            records.append((Record.ATTEMPT, bytes([self.attempt])))
        if self.effects:
            records.append((Record.EFFECTS, self.effects))
        parts = [HEAD.pack(FORMAT, self.time_ms, self.skew_ms, self.ahead_ms)]
        for kind, content in records:
            parts += (RECORD.pack(kind, len(content)), content)
        return b"".join(parts)

    @classmethod
    def decode(cls, body: bytes) -> Row:
        """The reverse of `encode`. Raises `Unknown`."""
        if body[:1] != b"\1":
            raise Unknown(f"the format {int.from_bytes(body[:1])}")
        try:
            row, at = cls(*HEAD.unpack_from(body)[1:]), HEAD.size
            while at < len(body):
                kind, size = RECORD.unpack_from(body, at)
                at += RECORD.size + size
                if at > len(body):
                    raise Unknown("a damaged record")
                row._take(kind, body[at - size : at])
        except (struct.error, ValueError, IndexError):
            raise Unknown("a damaged record") from None
        return row

    def _take(self, kind: int, content: bytes) -> None:
        if kind == Record.ANSWER:
            number, status = ANSWER.unpack_from(content)
            self.answers[number] = Answer(status, content[ANSWER.size :])
        elif kind == Record.EFFECTS:
            self.effects = content
        elif kind == Record.PREFIX:
            state, lease_ms = PREFIX.unpack_from(content)
            self.prefixes[content[PREFIX.size :]] = Prefix(State(state), lease_ms)
        elif kind == Record.EPOCH:
            version, grants_from_ms, *server = EPOCH.unpack_from(content)
            self.epoch = Epoch(version, grants_from_ms, Server(*server))
        elif kind == Record.KINDS:
            self.kinds = content[0]
        elif kind == Record.ATTEMPT:
            self.attempt = bool(content[0])
        elif kind == Record.ARRIVAL and self.epoch is not None:
            self.epoch = self.epoch._replace(arrival=INSTANT.unpack_from(content)[0])
        elif kind == Record.SEEN:
            self.seen_ms[content[INSTANT.size :]] = INSTANT.unpack_from(content)[0]
        elif kind < OPTIONAL:
            raise Unknown(f"a record of kind {kind}")


def chained(previous: bytes, body: bytes) -> bytes:
    """The hash of a row, which stands for all rows up to it."""
    digest = hashlib.sha256(previous)
    digest.update(body)
    return digest.digest()[:16]


def release_of(request: bytes) -> int:
    """The first `RELEASE` that understands a request. Earlier ones go on serving all other posts."""
    return 2 if b"TENURE.EVICTABLE" in request[:64] or request.startswith(REVOCATION) else 1


class Post(NamedTuple):
    """A request that any instance may evaluate.

    Attributes:
        after: the last row that its owner had applied.
        ends_ms: no later row evaluates it.
    """

    id: int
    epoch: int
    after: int
    arrived_ms: int
    ends_ms: int
    request: bytes

    def encode(self) -> bytes:
        """Return the stored form."""
        return POST.pack(release_of(self.request), *self[:-1]) + self.request

    @classmethod
    def decode(cls, body: bytes) -> Post | None:
        """Return None if it needs a newer release (rule 4)."""
        if len(body) <= POST.size or int.from_bytes(body[:2]) > RELEASE:
            return None
        return cls._make((*POST.unpack_from(body)[1:], body[POST.size :]))
