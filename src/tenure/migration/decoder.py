"""Decodes RDB, the format used by dump files, a replica's initial sync, and the DUMP command.

Any RDB version is accepted, since new versions only add value types. Redis and Valkey share the type codes up to 21,
but assign higher codes independently. Invalid input raises `ValueError`.
"""

import io
import math
import struct
lazy from collections.abc import Callable, Iterable

from tenure._redis.encodings.listpacks import elements_of
from tenure._redis.encodings.rdb import decompress
from tenure.migration.values import RAW_ID, Collection, Consumer, ConsumerGroup, Stream, Unsupported, now_ms
lazy from tenure.migration.values import Kind, StreamId, Value

FIRST_VALKEY_VERSION = 80
LAST_SHARED_TYPE = 21
CHUNK_BYTES = 1 << 24
UNKNOWN_COUNT = 2**64 - 1
MODULE_ALPHABET = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
ZIPLIST_INTEGER_BYTES = {0xFE: 1, 0xC0: 2, 0xF0: 3, 0xD0: 4, 0xE0: 8}


class Decoder:
    """Reads RDB primitives from a byte stream whose timestamps are `skew_ms` ahead of the local clock."""

    def __init__(self, read: Callable[[int], bytes], version: int = 0, skew_ms: int = 0) -> None:
        self._read = read
        self.version = version
        self.skew_ms = skew_ms

    def take(self, size: int) -> bytes:
        """Read exactly `size` bytes."""
        # Read in chunks, so that a corrupt length cannot cause a huge allocation.
        if size > CHUNK_BYTES:
            return b"".join(self.take(min(CHUNK_BYTES, size - offset)) for offset in range(0, size, CHUNK_BYTES))
        data = self._read(size)
        if len(data) < size:
            raise ValueError("unexpected end of data")
        return data

    def integer(self, size: int) -> int:
        """Read a signed little-endian integer."""
        return int.from_bytes(self.take(size), "little", signed=True)

    def length(self) -> int:
        """Read a variable-length unsigned integer."""
        return self._length(self.take(1)[0])

    def _length(self, first: int) -> int:
        if first < 0x40:
            return first
        if first < 0x80:
            return (first & 63) << 8 | self.take(1)[0]
        if first > 0x81:
            raise ValueError(f"{first:#x} is not a valid length prefix")
        return int.from_bytes(self.take(4 if first == 0x80 else 8), "big")

    def lengths(self, count: int) -> list[int]:
        """Read `count` lengths."""
        return [self.length() for _ in range(count)]

    def string(self) -> bytes:
        """Read a string, which may be integer-encoded or compressed."""
        first = self.take(1)[0]
        if first == 0xC3:
            compressed, size = self.lengths(2)
            return self.contents(size, compressed)
        if 0xC0 <= first <= 0xC2:
            return b"%d" % self.integer(1 << (first & 3))
        return self.contents(self._length(first))

    def contents(self, size: int, compressed_size: int | None = None) -> bytes:
        """Read the `size` bytes of a string. If `compressed_size` is given, they are compressed by LZF."""
        return self.take(size) if compressed_size is None else decompress(self.take(compressed_size), size)

    def strings(self, width: int = 1) -> list[bytes]:
        """Read a count, then that many groups of `width` strings."""
        return [self.string() for _ in range(width * self.length())]

    def stream_id(self) -> StreamId:
        """Read a stream entry id."""
        return self.length(), self.length()

    def raw_ids(self) -> list[bytes]:
        """Read a count, then that many fixed-size stream entry ids."""
        return [self.take(RAW_ID.size) for _ in range(self.length())]

    def reader_of(self, type: int) -> Callable[[Decoder], Value]:
        """Return the reader for this value type."""
        is_valkeys = self.version >= FIRST_VALKEY_VERSION and type > LAST_SHARED_TYPE
        reader = (VALKEY_READERS if is_valkeys else READERS).get(type)
        if reader is None:
            raise ValueError(f"type {type} of RDB version {self.version} is unknown to tenure")
        return reader


def decode_payload(payload: bytes, skew_ms: int) -> Value:
    """Decode a DUMP reply from a server whose clock is `skew_ms` ahead of the local one."""
    decoder = Decoder(io.BytesIO(payload).read, int.from_bytes(payload[-10:-8], "little"), skew_ms)
    try:
        return decoder.reader_of(decoder.take(1)[0])(decoder)
    except ValueError as error:
        return Unsupported(str(error))


# ---------------------------------------------------------------------------------------------------------- collections


def collection_from_pairs(kind: Kind, elements: list[bytes]) -> Collection:
    """Validate `elements`, and return a hash or sorted set."""
    if len(elements) % 2:
        raise ValueError(f"a {kind} has an odd number of elements")
    if kind == "zset" and any(math.isnan(float(score)) for score in elements[1::2]):
        raise ValueError("a sorted set score is not a number")
    return Collection(kind, elements)


def decode_ziplist(data: bytes) -> list[bytes]:
    """Decode a ziplist, the compact encoding used before Redis 7."""
    decoder = Decoder(io.BytesIO(data).read)
    decoder.take(10)
    elements = []
    while (previous_size := decoder.take(1)[0]) != 0xFF:
        if previous_size == 0xFE:
            decoder.take(4)
        code = decoder.take(1)[0]
        if code < 0xC0:
            more = decoder.take((0, 1, 4)[code >> 6])
            elements.append(decoder.take(int.from_bytes(bytes([code & 63]) + more, "big")))
        elif code in ZIPLIST_INTEGER_BYTES:
            elements.append(b"%d" % decoder.integer(ZIPLIST_INTEGER_BYTES[code]))
        elif 0xF1 <= code <= 0xFD:
            elements.append(b"%d" % (code - 0xF1))
        else:
            raise ValueError("a ziplist is damaged")
    return elements


def read_zipmap(decoder: Decoder) -> Collection:
    """Read a small hash from before Redis 2.6. Values may be followed by padding."""
    inner = Decoder(io.BytesIO(decoder.string()).read)
    inner.take(1)  # skip the field count, which is only valid below 254; rely on the end marker instead

    def size(first: int) -> int:
        if first == 0xFF:
            raise ValueError("a zipmap is damaged")
        return first if first < 0xFE else int.from_bytes(inner.take(4), "little")

    elements = []
    while (first := inner.take(1)[0]) != 0xFF:
        elements.append(inner.take(size(first)))
        value_bytes, unused_bytes = size(inner.take(1)[0]), inner.take(1)[0]
        elements.append(inner.take(value_bytes))
        inner.take(unused_bytes)
    return Collection("hash", elements)


def read_intset(decoder: Decoder) -> Collection:
    """Read a set of fixed-width integers."""
    inner = Decoder(io.BytesIO(decoder.string()).read)
    width, count = inner.integer(4), inner.integer(4)
    if width not in (2, 4, 8):
        raise ValueError("a set of integers is damaged")
    return Collection("set", [b"%d" % inner.integer(width) for _ in range(count)])


def read_quicklist(decoder: Decoder) -> Collection:
    """Read a list whose nodes are single large elements or listpacks."""
    elements = []
    for _ in range(decoder.length()):
        is_plain = decoder.length() == 1
        elements += [decoder.string()] if is_plain else elements_of(decoder.string())
    return Collection("list", elements)


def read_sorted_set(decoder: Decoder, *, binary: bool) -> Collection:
    """Read a sorted set. Scores are doubles or, before Redis 4, text."""
    elements = []
    for _ in range(decoder.length()):
        elements.append(decoder.string())
        if binary:
            elements.append(b"%r" % struct.unpack("<d", decoder.take(8)))
        else:
            size = decoder.take(1)[0]
            elements.append({254: b"inf", 255: b"-inf"}.get(size) or decoder.take(size))
    return collection_from_pairs("zset", elements)


def expiring_hash(decoder: Decoder, fields: Iterable[tuple[bytes, bytes, int]]) -> Collection:
    """Build a hash from the unexpired fields. An expiry of 0 or less means no TTL."""
    value, now = Collection("hash", []), now_ms() + decoder.skew_ms
    for field, content, expires_ms in fields:
        if not 0 < expires_ms <= now:
            value.elements += field, content
            if expires_ms > 0:
                value.field_expiries[field] = expires_ms - decoder.skew_ms
    return value


def read_expiring_hash(decoder: Decoder, *, prerelease: bool = False) -> Collection:
    """Read a large hash with field TTLs.

    Expiry times are stored as offsets from the earliest one, except in Redis 7.4 prereleases.
    """
    base_ms = 0 if prerelease else decoder.integer(8) - 1
    fields = [(decoder.length(), decoder.string(), decoder.string()) for _ in range(decoder.length())]
    return expiring_hash(decoder, ((field, content, ttl and base_ms + ttl) for ttl, field, content in fields))


def read_expiring_listpack(decoder: Decoder, *, prerelease: bool = False) -> Collection:
    """Read a small Redis hash with field TTLs."""
    decoder.take(0 if prerelease else 8)  # the earliest expiry
    elements = elements_of(decoder.string())
    return expiring_hash(decoder, zip(elements[::3], elements[1::3], map(int, elements[2::3]), strict=True))


# -------------------------------------------------------------------------------------------------------------- streams


def read_stream(decoder: Decoder, layout: int) -> Stream:
    """Read a stream. Layouts 1 to 5 were introduced by Redis 5, 7.0, 7.2, 8.6 and 8.8 respectively."""
    nodes = [(decoder.string(), decoder.string()) for _ in range(decoder.length())]
    if any(len(base) != RAW_ID.size or len(elements_of(listpack)) < 4 for base, listpack in nodes):
        raise ValueError("a stream is damaged")
    length = decoder.length()
    stream = Stream(nodes, length, decoder.stream_id(), (0, 0), (0, 0), length, {})
    stream.first_id = min((id for id, _ in stream.entries()), default=(0, 0))  # also checks every entry
    if layout >= 2:
        _first_id, stream.max_deleted_id = decoder.stream_id(), decoder.stream_id()
        stream.entries_added = decoder.length()
    stream.groups = {decoder.string(): read_group(decoder, layout) for _ in range(decoder.length())}
    if layout >= 4:  # skip the XADD IDMP state: two settings, the recent producers, and two counters
        decoder.lengths(2)
        for _ in range(decoder.length()):
            decoder.string()
            for _ in range(decoder.length()):
                decoder.string()
                decoder.stream_id()
        decoder.lengths(2)
    return stream


def read_group(decoder: Decoder, layout: int) -> ConsumerGroup:
    """Read a consumer group. The caller has already read its name."""
    last_id = decoder.stream_id()
    entries_read = decoder.length() if layout >= 2 else UNKNOWN_COUNT
    pending = {decoder.take(RAW_ID.size): (decoder.integer(8), decoder.length()) for _ in range(decoder.length())}
    consumers = {}
    for _ in range(decoder.length()):
        name, seen_ms = decoder.string(), decoder.integer(8)
        if layout >= 3:
            decoder.take(8)  # when the consumer last received an entry
        consumers[name] = Consumer(seen_ms, decoder.raw_ids())
    if layout >= 5 and (released := decoder.raw_ids()):
        # Entries released by XNACK have no owner. XPENDING lists them under an empty consumer name, so do the same.
        consumers.setdefault(b"", Consumer(0, [])).pending.extend(released)
    return ConsumerGroup(last_id, entries_read, pending, consumers)


# ---------------------------------------------------------------------------------------------- types that tenure lacks


def skip_module_data(decoder: Decoder) -> Unsupported:
    """Skip a module's data: its id, then tagged numbers and strings."""
    id = decoder.length()
    while tag := decoder.length():
        if tag in (1, 2):
            decoder.length()
        elif tag in (3, 4):
            decoder.take(4 if tag == 3 else 8)
        elif tag == 5:
            decoder.string()
        else:
            raise ValueError("a module's data is damaged")
    name = "".join(MODULE_ALPHABET[id >> shift & 63] for shift in range(58, 9, -6))
    return Unsupported(f"tenure does not support the module type {name}")


def refuse_untagged_module_data(_decoder: Decoder) -> Unsupported:
    """Raise `ValueError`. Only the module knows where such a value ends, so the rest of the file is unreadable."""
    raise ValueError("unsupported module value from a release candidate of Redis 4.0: delete the key, and save again")


def skip_array(decoder: Decoder) -> Unsupported:
    """Skip a Redis 8.8 array."""
    count, has_insert_index = decoder.lengths(2)
    decoder.lengths(has_insert_index)
    for _ in range(count):
        _index, tag = decoder.lengths(2)
        if tag in (1, 2):  # an integer or a double
            decoder.take(8)
        else:
            decoder.string()
    return Unsupported("tenure does not support the array type")


READERS: dict[int, Callable[[Decoder], Value]] = {
    0: Decoder.string,
    1: lambda d: Collection("list", d.strings()),
    2: lambda d: Collection("set", d.strings()),
    3: lambda d: read_sorted_set(d, binary=False),
    4: lambda d: Collection("hash", d.strings(2)),
    5: lambda d: read_sorted_set(d, binary=True),
    6: refuse_untagged_module_data,
    7: skip_module_data,
    9: read_zipmap,
    10: lambda d: Collection("list", decode_ziplist(d.string())),
    11: read_intset,
    12: lambda d: collection_from_pairs("zset", decode_ziplist(d.string())),
    13: lambda d: collection_from_pairs("hash", decode_ziplist(d.string())),
    14: lambda d: Collection("list", [element for node in d.strings() for element in decode_ziplist(node)]),
    15: lambda d: read_stream(d, 1),
    16: lambda d: collection_from_pairs("hash", elements_of(d.string())),
    17: lambda d: collection_from_pairs("zset", elements_of(d.string())),
    18: read_quicklist,
    19: lambda d: read_stream(d, 2),
    20: lambda d: Collection("set", elements_of(d.string())),
    21: lambda d: read_stream(d, 3),
    22: lambda d: read_expiring_hash(d, prerelease=True),
    23: lambda d: read_expiring_listpack(d, prerelease=True),
    24: read_expiring_hash,
    25: read_expiring_listpack,
    26: lambda d: read_stream(d, 4),
    27: lambda d: read_stream(d, 5),
    28: skip_array,
}
VALKEY_READERS: dict[int, Callable[[Decoder], Value]] = {
    22: lambda d: expiring_hash(d, ((d.string(), d.string(), d.integer(8)) for _ in range(d.length()))),
}
