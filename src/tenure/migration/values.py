"""Redis keys and values, independent of the server and the encoding that they came from."""

import itertools
import struct
import time
from dataclasses import dataclass
from dataclasses import field as dataclass_field
from typing import Literal, NamedTuple
lazy from collections.abc import Callable, Iterator

from tenure._redis.encodings.listpacks import elements_of

StreamId = tuple[int, int]
Kind = Literal["list", "set", "hash", "zset"]

RAW_ID = struct.Struct(">QQ")
TTL_TOLERANCE_MS = 2000
DELETED, SAME_FIELDS = 1, 2  # flags of a stream entry
HYPERLOGLOG_HEADER_BYTES = 16
HYPERLOGLOG_REGISTERS = 16384


@dataclass(slots=True)
class Collection:
    """A list, set, hash or sorted set.

    `elements` alternates fields and values for a hash, and members and scores (as text) for a sorted set.
    `field_expiries` maps each field that has a TTL to its expiry time, in Unix milliseconds on the local clock.
    """

    kind: Kind
    elements: list[bytes]
    field_expiries: dict[bytes, int] = dataclass_field(default_factory=dict)

    def pairs(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield (field, value) or (member, score) pairs."""
        return zip(self.elements[::2], self.elements[1::2], strict=True)


class Consumer(NamedTuple):
    """A stream consumer. `pending` holds the raw ids of its unacknowledged entries."""

    seen_ms: int
    pending: list[bytes]


class ConsumerGroup(NamedTuple):
    """A consumer group. `pending` maps raw ids to (last delivery time, delivery count)."""

    last_id: StreamId
    entries_read: int
    pending: dict[bytes, tuple[int, int]]
    consumers: dict[bytes, Consumer]


@dataclass(slots=True)
class Stream:
    """A stream. Its nodes stay encoded: each is a raw id and a listpack of entries relative to that id."""

    nodes: list[tuple[bytes, bytes]]
    length: int
    last_id: StreamId
    first_id: StreamId
    max_deleted_id: StreamId
    entries_added: int
    groups: dict[bytes, ConsumerGroup]

    def entries(self) -> Iterator[tuple[StreamId, list[bytes]]]:
        """Yield each entry as `(id, [field, value, ...])`."""
        for base, listpack in self.nodes:
            base_ms, base_sequence = RAW_ID.unpack(base)
            node = elements_of(listpack)
            shared = node[3 : 3 + int(node[2])]
            rest = iter(node[4 + len(shared) :])
            for flags, ms, sequence in zip(rest, rest, rest, strict=True):
                if int(flags) & SAME_FIELDS:
                    fields = [element for pair in zip(shared, rest, strict=False) for element in pair]
                else:
                    fields = list(itertools.islice(rest, 2 * int(next(rest, b""))))
                next(rest, None)  # the entry's size, for reading backwards
                if not int(flags) & DELETED:
                    yield ((base_ms + int(ms)) % 2**64, (base_sequence + int(sequence)) % 2**64), fields


class Unsupported(NamedTuple):
    """A value that cannot be copied."""

    reason: str


Value = bytes | Collection | Stream | Unsupported


class Entry(NamedTuple):
    """A key with its value. `expires_ms` is a Unix timestamp on the local clock, or None if the key has no TTL."""

    database: int
    key: bytes
    value: Value
    expires_ms: int | None


def now_ms() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def key_label(database: int, key: bytes) -> str:
    """Describe a key for messages."""
    return f"{key!r} in database {database}" if database else repr(key)


def size_bytes(value: Value) -> int:
    """Estimate a value's size on a server."""
    if isinstance(value, Collection):
        return sum(map(len, value.elements)) + 64 * len(value.elements)
    if isinstance(value, Stream):
        return sum(len(listpack) for _, listpack in value.nodes) + 256 * value.length
    return len(value) if isinstance(value, bytes) else 0


def field_expiries(value: Value) -> dict[bytes, int]:
    """Return a hash's field expiry times, or an empty dict for any other type."""
    return value.field_expiries if isinstance(value, Collection) else {}


def with_field_expiries(value: Value, convert: Callable[[int], int]) -> Value:
    """Return the value with `convert` applied to its field expiries."""
    if not isinstance(value, Collection) or not value.field_expiries:
        return value
    dates = {field: convert(date_ms) for field, date_ms in value.field_expiries.items()}
    return Collection(value.kind, value.elements, dates)


def same_value(one: Value, other: Value) -> bool:
    """Whether two values hold the same data."""
    return not isinstance(one, Unsupported) and (one == other or normalize_value(one) == normalize_value(other))


def normalize_value(value: Value) -> object:
    """Normalize a value, dropping what can differ even between replicas: encodings, caches and delivery statistics."""
    match value:
        case Collection(kind="set"):
            return value.kind, set(value.elements)
        case Collection(kind="hash"):
            return value.kind, dict(value.pairs())
        case Collection(kind="zset"):
            return value.kind, {member: float(score) for member, score in value.pairs()}
        case Stream():
            groups = {
                name: (
                    group.last_id,
                    {id: owner for owner, consumer in group.consumers.items() for id in consumer.pending},
                )
                for name, group in value.groups.items()
            }
            return list(value.entries()), value.last_id, groups
        case bytes() if value.startswith((b"HYLL\0\0\0\0", b"HYLL\1\0\0\0")):
            return hyperloglog_registers(value)
    return value


def hyperloglog_registers(value: bytes) -> int:
    """Pack a sparse or dense HyperLogLog's six-bit registers into one integer."""
    body = value[HYPERLOGLOG_HEADER_BYTES:]
    if value[4] == 0:
        return int.from_bytes(body, "little")
    registers = index = 0
    codes = iter(body)
    for code in codes:
        if index >= HYPERLOGLOG_REGISTERS:
            break
        if code & 0x80:  # a run of equal values
            for _ in range((code & 3) + 1):
                registers |= ((code >> 2 & 31) + 1) << 6 * index
                index += 1
        else:  # a long or a short run of zeros
            index += ((code & 63) << 8 | next(codes, 0) if code & 0x40 else code) + 1
    return registers
