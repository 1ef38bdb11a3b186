"""Computes list positions: the next at either end, and one between two others."""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport abs as int_abs

cdef enum:
    ZERO_MARKER = 0x80


cdef int64_t decode_number(Key key) noexcept nogil:
    cdef uint64_t value = 0
    cdef int32_t size, i
    if key.size == 0:
        return 0
    size = <int32_t><uint8_t>key.bytes[0] - ZERO_MARKER
    for i in range(1, 1 + (size if size > 0 else -size)):
        value = value << 8 | (<uint8_t>key.bytes[i] if size > 0 else 0xFF - <uint8_t>key.bytes[i])
    return <int64_t>value if size > 0 else -<int64_t>value


cdef void encode_number(int64_t number, Position* into) noexcept nogil:
    cdef uint64_t value = <uint64_t>(number if number > 0 else -number)
    cdef uint32_t size = 0, i
    cdef uint8_t byte
    while size < 8 and value >> (8 * size):
        size += 1
    into.bytes[0] = <char>(ZERO_MARKER + size if number > 0 else ZERO_MARKER - size)
    for i in range(size):
        byte = <uint8_t>(value >> (8 * (size - 1 - i)))
        into.bytes[1 + i] = <char>(byte if number > 0 else 0xFF - byte)
    into.size = 1 + size


cdef void position_step(Key key, int64_t step, Position* into) noexcept nogil:
    encode_number(decode_number(key) + step, into)


cdef inline uint8_t byte_at(Key key, uint32_t at) noexcept nogil:
    return <uint8_t>key.bytes[at] if at < key.size else 0


cdef bint copy_padded_prefix(Key key, uint32_t size, Position* into) noexcept nogil:
    """Copy the first `size` bytes of `key`, padded with zeros. Returns False if no further byte would fit."""
    cdef uint32_t i
    into.size = min(size, <uint32_t>sizeof(into.bytes))
    for i in range(into.size):
        into.bytes[i] = <char>byte_at(key, i)
    return size < sizeof(into.bytes)


cdef void position_copy(Key key, Position* into) noexcept nogil:
    copy_padded_prefix(key, key.size, into)


cdef bint copy_with_last_byte(Key key, uint32_t at, uint32_t byte, Position* into) noexcept nogil:
    if not copy_padded_prefix(key, at + 1, into):
        return False
    into.bytes[at] = <char>byte
    return True


cdef uint32_t counter_end(Key key, uint32_t at, uint8_t filler) noexcept nogil:
    """The offset after the counter at `at`.

    A run of n filler bytes is followed by a counter of n + 1 bytes. So a position's length grows with the logarithm of the
    number of insertions.
    """
    cdef uint32_t count = 0
    while at + count < key.size and byte_at(key, at + count) == filler:
        count += 1
    return at + 2 * count + 1


cdef bint position_above(Key low, uint32_t kept, Position* into) noexcept nogil:
    """A position above `low` with the same first `kept` bytes."""
    cdef uint32_t at = counter_end(low, kept, 0xFF) - 1
    if at == kept:
        return copy_with_last_byte(low, at, (byte_at(low, at) + 0x100) // 2, into)
    while byte_at(low, at) == 0xFF:
        at -= 1
    return copy_with_last_byte(low, at, byte_at(low, at) + 1, into)


cdef bint position_below(Key high, uint32_t kept, Position* into) noexcept nogil:
    """A position below `high`, and above the prefix that consists of its first `kept` bytes."""
    cdef uint32_t at = counter_end(high, kept, 0) - 1
    if byte_at(high, kept) > 1:
        return copy_with_last_byte(high, kept, byte_at(high, kept) // 2, into)
    if not copy_padded_prefix(high, at + 1, into):
        return False
    while at > kept and into.bytes[at] == 0:
        into.bytes[at] = <char>0xFF
        at -= 1
    into.bytes[at] = <char>(byte_at(high, at) - 1)
    return into.bytes[into.size - 1] != 0 or copy_with_last_byte(position_key(into), into.size, 0xFF, into)


cdef bint position_between(Key low, Key high, Position* into) noexcept nogil:
    """An added suffix never ends in a zero byte, so a position between `low` and `high` always exists."""
    cdef uint32_t number_size = 1 + <uint32_t>int_abs(<int>byte_at(low, 0) - ZERO_MARKER), at = 0
    if decode_number(low) + 1 < decode_number(high):
        position_step(low, 1, into)
        return True
    while at < min(low.size, high.size) and low.bytes[at] == high.bytes[at]:
        at += 1
    if at == low.size:
        return position_below(high, at, into)
    if at >= number_size and byte_at(low, at) + 1 < byte_at(high, at):
        return copy_with_last_byte(low, at, (byte_at(low, at) + byte_at(high, at)) // 2, into)
    return position_above(low, max(at + 1, number_size), into)
