"""The binary formats of log rows and of posts (see `Post`). Numbers are big-endian, and times are in milliseconds.

    row      format u8 = 1, time i64, skew i64, ahead i64; then records until the end
    record   kind u8, size u32, then `size` bytes of content
    post     format u16, id i64, epoch u64, after i64, arrival i64, end i64; then the request

`Record` lists the record kinds. An unknown kind is skipped if it is 128 or higher, and is an error otherwise. Snapshots
also use the row format to store their metadata (`Ledger`). See `leases.py` for read leases on key prefixes. Rule
numbers refer to docs/internals/design/0020-postgresql.md.
"""

import enum
import hashlib
import struct
from dataclasses import dataclass, field
from typing import NamedTuple

ROW_FORMAT_VERSION = 1
# Request format version; bump it when adding a request that older code would reject or misread.
REQUEST_FORMAT_VERSION = 5
OPTIONAL = 128
# Marks a post that asks for the store's version to be advanced past a timestamp, which follows as a u64 in ms.
RAISE_VERSION_PREFIX = b"\xffraise"

ROW_HEADER = struct.Struct("!Bqqq")
RECORD_HEADER = struct.Struct("!BI")
ANSWER = struct.Struct("!qB")
EPOCH = struct.Struct("!QqqIqI")
PREFIX = struct.Struct("!BI")
INT64 = struct.Struct("!q")
POST = struct.Struct("!HqQqqq")


class Record:
    """The type codes of the records within a row."""

    EFFECTS = 1  # the encoded changes to the store
    ANSWER = 2  # request id i64, `Status` u8, encoded result
    EPOCH = 3  # version u64, grants_from_ms i64; then the `Server`: started_us i64, table u32, system i64, timeline u32
    PREFIX = 4  # `State` u8, lease_ms u32, key prefix
    KINDS = 5  # u8: the highest effect type code that rows may contain
    ATTEMPT = 6  # u8: 1 if the writer will take a snapshot at this row, 0 if it will verify the previous snapshot
    ARRIVAL = 128  # i64, following an EPOCH record: see `Epoch.arrival`
    SEEN = 129  # time i64, key prefix; the row that marked the prefix CLOSING was committed before that time
    CONTINUES = 130  # i64, following an EPOCH record: see `Epoch.continues`
    SEAMLESS = 131  # no content; enables seamless epochs from this row on


class Status:
    """The result codes of a request. Any code other than DONE means that the request changed nothing."""

    DONE = 0
    TIMEOUT = 1
    MALFORMED = 2
    TOO_LARGE = 3
    NO_MEMORY = 4
    PAUSED = 5  # a lock was not granted, because of a failover


class Unknown(Exception):
    """A row or snapshot is damaged or in an unsupported format. The message gives the details."""


class Answer(NamedTuple):
    """The result of one request: a `Status`, and the encoded answer if the status is DONE."""

    status: int
    value: bytes = b""


class Server(NamedTuple):
    """Identifies one run of a PostgreSQL server, and the store's tables on it.

    Attributes:
        table: a number that changes whenever the tables are restored; see `identity()` in `schema.sql`.
        started_us: when the server started.
        system: PostgreSQL's system identifier; 0 if it cannot be read.
        timeline: the WAL timeline; 0 if it cannot be read.
    """

    started_us: int = 0
    table: int = 0
    system: int = 0
    timeline: int = 0

    @property
    def identity(self) -> bytes:
        """The start time and table number, formatted as the SQL function `identity()` returns them."""
        return b"%d/%d" % self[:2]

    def continues(self, former: Server) -> bool:
        """Whether this is definitely the same server as `former`, possibly restarted. If so, no row was lost."""
        return self.timeline != 0 and self[1:] == former[1:]


class Epoch(NamedTuple):
    """A sequence of rows written on one server. A restart, failover or restore begins a new epoch.

    A *seamless* epoch is a special case that only advances the store's version, without any change of server.

    Attributes:
        arrival: after a restart or seamless epoch, the version of the first epoch on this server. Otherwise 0.
        continues: for a seamless epoch, the version of the last ordinary epoch. Otherwise 0.
        version: the store's version when the epoch started. It also serves as the epoch's id.
        grants_from_ms: no lock is granted before this time, in case a failover lost the record of a held lock.
    """

    version: int = 0
    grants_from_ms: int = 0
    server: Server = Server()
    arrival: int = 0
    continues: int = 0

    @property
    def continuous_from(self) -> int:
        """The version from which the log is known to be continuous, with no lost rows."""
        return self.continues or self.version

    def is_continued_by(self, later: Epoch) -> bool:
        """Whether `later` is this epoch, or was reached from it through seamless epochs only."""
        return later.continuous_from in {self.continuous_from, self.version} and self[1:3] == later[1:3]

    @property
    def first_version(self) -> int:
        """The version at which the store moved to this server."""
        return self.arrival or self.version


class State(enum.IntEnum):
    """The lease state of a key prefix. LEASED allows reads from memory, and writers wait until it is OPEN."""

    OPEN = 0
    LEASED = 1
    CLOSING = 2


class Prefix(NamedTuple):
    """The state of a prefix, and the length of its lease."""

    state: State
    lease_ms: int = 0

    @property
    def is_leased(self) -> bool:
        """Whether readers may start or extend a read lease on the prefix."""
        return self.state is State.LEASED


@dataclass(slots=True)
class Row:
    """One entry of the log: changes to the store, answers to requests, and metadata.

    If the row starts an epoch, the epoch takes effect before the row's changes.

    Attributes:
        time_ms: the row's timestamp in *group time*, the monotonic clock that all processes share for TTLs.
        skew_ms: the database's clock minus group time.
        ahead_ms: how far the database's clock was ahead of the writer's wall clock. May be slightly underestimated.
        seen_ms: for each CLOSING prefix, when the wait for its leases to expire began (rule 15).
        allows_seamless: whether the row enables seamless epochs. They are opt-in because they terminate watches in
            processes that run the older release `39ca597c` (rule 28).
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
    allows_seamless: bool = False

    def encode(self) -> bytes:
        """Serialize the row."""
        records = [
            (Record.ANSWER, ANSWER.pack(number, status) + value) for number, (status, value) in self.answers.items()
        ]
        records += [(Record.PREFIX, PREFIX.pack(*record) + prefix) for prefix, record in self.prefixes.items()]
        if self.epoch is not None:
            records.append((Record.EPOCH, EPOCH.pack(*self.epoch[:2], *self.epoch.server)))
            if self.epoch.arrival:
                records.append((Record.ARRIVAL, INT64.pack(self.epoch.arrival)))
            if self.epoch.continues:
                records.append((Record.CONTINUES, INT64.pack(self.epoch.continues)))
        if self.seen_ms:
            records += [(Record.SEEN, INT64.pack(at_ms) + prefix) for prefix, at_ms in self.seen_ms.items()]
        if self.kinds is not None:
            records.append((Record.KINDS, bytes([self.kinds])))
        if self.allows_seamless:
            records.append((Record.SEAMLESS, b""))
        if self.attempt is not None:
            records.append((Record.ATTEMPT, bytes([self.attempt])))
        if self.effects:
            records.append((Record.EFFECTS, self.effects))
        parts = [ROW_HEADER.pack(ROW_FORMAT_VERSION, self.time_ms, self.skew_ms, self.ahead_ms)]
        for kind, content in records:
            parts += (RECORD_HEADER.pack(kind, len(content)), content)
        return b"".join(parts)

    @classmethod
    def decode(cls, body: bytes) -> Row:
        """Parse a stored row. Raises `Unknown` if the row is damaged or its format is too new."""
        if body[:1] != b"\1":
            raise Unknown(f"a row in format {int.from_bytes(body[:1])}")
        try:
            row, offset = cls(*ROW_HEADER.unpack_from(body)[1:]), ROW_HEADER.size
            while offset < len(body):
                kind, size = RECORD_HEADER.unpack_from(body, offset)
                offset += RECORD_HEADER.size + size
                if offset > len(body):
                    raise Unknown("a damaged record")
                row._take(kind, body[offset - size : offset])
        except struct.error, ValueError, IndexError:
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
            self.epoch = self.epoch._replace(arrival=INT64.unpack_from(content)[0])
        elif kind == Record.CONTINUES and self.epoch is not None:
            self.epoch = self.epoch._replace(continues=INT64.unpack_from(content)[0])
        elif kind == Record.SEAMLESS:
            self.allows_seamless = True
        elif kind == Record.SEEN:
            self.seen_ms[content[INT64.size :]] = INT64.unpack_from(content)[0]
        elif kind < OPTIONAL:
            raise Unknown(f"a record of kind {kind}")


def chain_hash(previous: bytes, body: bytes) -> bytes:
    """Hash a row's body together with the previous row's hash, so that the result covers the whole log so far."""
    digest = hashlib.sha256(previous)
    digest.update(body)
    return digest.digest()[:16]


class Post(NamedTuple):
    """A pending request in the table `posts`, which any process may evaluate and answer in its next row.

    Attributes:
        after: the number of the last row that the posting process had applied.
        ends_ms: when the post expires. It cannot be executed in a row with a later timestamp.
    """

    id: int
    epoch: int
    after: int
    arrived_ms: int
    ends_ms: int
    request: bytes

    def encode(self) -> bytes:
        """Serialize the post."""
        return POST.pack(REQUEST_FORMAT_VERSION, *self[:-1]) + self.request

    @classmethod
    def decode(cls, body: bytes) -> Post | None:
        """Parse a stored post. Returns None if it is truncated or its format is too new (rule 4)."""
        if len(body) <= POST.size or int.from_bytes(body[:2]) > REQUEST_FORMAT_VERSION:
            return None
        return cls._make((*POST.unpack_from(body)[1:], body[POST.size :]))
