"""Encodes values in RDB version 10, which tenure, Redis 7.0+ and Valkey can read.

Only hashes with field TTLs use a newer type, which requires tenure or Redis 7.4+.
"""

import struct

from tenure.migration.values import Collection, ConsumerGroup, Stream

STRING, STREAM, EXPIRING_HASH = b"\x00", b"\x13", b"\x18"
COLLECTION_TYPE_BYTES = {"list": b"\x01", "set": b"\x02", "hash": b"\x04", "zset": b"\x05"}
MILLISECONDS = struct.Struct("<q")


def encode_length(number: int) -> bytes:
    """Encode a variable-length unsigned integer."""
    if number < 1 << 6:
        return number.to_bytes(1)
    if number < 1 << 14:
        return (0x4000 | number).to_bytes(2)
    return b"\x80" + number.to_bytes(4) if number < 1 << 32 else b"\x81" + number.to_bytes(8)


def encode_string(data: bytes) -> bytes:
    """Encode a string without compression."""
    return encode_length(len(data)) + data


def encode(value: bytes | Collection | Stream) -> tuple[bytes, bytes]:
    """Return a value's type byte and body. In a file, the key goes between them."""
    if isinstance(value, bytes):
        return STRING, encode_string(value)
    if isinstance(value, Stream):
        return STREAM, encode_stream(value)
    if value.field_expiries:
        return EXPIRING_HASH, encode_expiring_hash(value)
    if value.kind == "zset":
        parts = [encode_string(member) + struct.pack("<d", float(score)) for member, score in value.pairs()]
    elif value.kind == "hash":
        parts = [encode_string(field) + encode_string(content) for field, content in value.pairs()]
    else:
        parts = list(map(encode_string, value.elements))
    return COLLECTION_TYPE_BYTES[value.kind], with_count_prefix(parts)


def with_count_prefix(parts: list[bytes]) -> bytes:
    """Join the parts, prefixed by their count."""
    return encode_length(len(parts)) + b"".join(parts)


def encode_expiring_hash(value: Collection) -> bytes:
    """Encode a hash with field TTLs. Each expiry is stored as `expiry - earliest + 1`, and 0 means no TTL."""
    dates = value.field_expiries
    base_ms = min(dates.values()) - 1
    parts = [
        encode_length(dates.get(field, base_ms) - base_ms) + encode_string(field) + encode_string(content)
        for field, content in value.pairs()
    ]
    return MILLISECONDS.pack(base_ms + 1) + with_count_prefix(parts)


def encode_stream(stream: Stream) -> bytes:
    """Encode a stream in the Redis 7.0 layout."""
    numbers = (stream.length, *stream.last_id, *stream.first_id, *stream.max_deleted_id, stream.entries_added)
    nodes = [encode_string(base) + encode_string(listpack) for base, listpack in stream.nodes]
    groups = [encode_string(name) + encode_group(group) for name, group in stream.groups.items()]
    return with_count_prefix(nodes) + b"".join(map(encode_length, numbers)) + with_count_prefix(groups)


def encode_group(group: ConsumerGroup) -> bytes:
    """Encode a consumer group, without its name."""
    pending = [id + MILLISECONDS.pack(ms) + encode_length(count) for id, (ms, count) in sorted(group.pending.items())]
    consumers = [
        encode_string(name) + MILLISECONDS.pack(consumer.seen_ms) + with_count_prefix(consumer.pending)
        for name, consumer in group.consumers.items()
    ]
    return (
        b"".join(map(encode_length, (*group.last_id, group.entries_read)))
        + with_count_prefix(pending)
        + with_count_prefix(consumers)
    )
