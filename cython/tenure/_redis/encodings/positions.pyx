"""Computes list positions: the next at either end, and one between two others."""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t, uint8_t
from libc.string cimport memcpy

cdef enum:
    ZERO = 0x80


cdef int64_t number_of(Key key) noexcept nogil:
    cdef uint64_t value = 0
    cdef int32_t size, i
    if key.size == 0:
        return 0
    size = <int32_t><uint8_t>key.bytes[0] - ZERO
    for i in range(1, 1 + (size if size > 0 else -size)):
        value = value << 8 | (<uint8_t>key.bytes[i] if size > 0 else 0xFF - <uint8_t>key.bytes[i])
    return <int64_t>value if size > 0 else -<int64_t>value


cdef void spell(int64_t number, Position* into) noexcept nogil:
    cdef uint64_t value = <uint64_t>(number if number > 0 else -number)
    cdef uint32_t size = 0, i
    cdef uint8_t byte
    while size < 8 and value >> (8 * size):
        size += 1
    into.bytes[0] = <char>(ZERO + size if number > 0 else ZERO - size)
    for i in range(size):
        byte = <uint8_t>(value >> (8 * (size - 1 - i)))
        into.bytes[1 + i] = <char>(byte if number > 0 else 0xFF - byte)
    into.size = 1 + size


cdef void position_step(Key key, int64_t step, Position* into) noexcept nogil:
    spell(number_of(key) + step, into)


cdef bint position_between(Key low, Key high, Position* into) noexcept nogil:
    """No part that is added ends in a zero byte, so there is always room after `low`."""
    cdef uint32_t size = low.size
    cdef uint8_t next_byte
    if high.size >= sizeof(into.bytes) - 2 or low.size >= sizeof(into.bytes) - 2:
        return False
    memcpy(into.bytes, low.bytes, low.size)
    if high.size > low.size and starts_with(high, low):
        # copy the zeros with which `high` continues, then take half of its first non-zero byte
        while high.bytes[size] == 0:
            into.bytes[size] = 0
            size += 1
        next_byte = <uint8_t>high.bytes[size]
        into.bytes[size] = <char>(next_byte // 2)
        size += 1
        if next_byte > 1:
            into.size = size
            return True
    into.bytes[size] = <char>ZERO
    into.size = size + 1
    return True


cdef bint starts_with(Key whole, Key part) noexcept nogil:
    cdef uint32_t i
    for i in range(part.size):
        if whole.bytes[i] != part.bytes[i]:
            return False
    return True
