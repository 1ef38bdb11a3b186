"""Bit commands on strings. Bit 0 is the highest bit of the first byte, and bits past the end are 0."""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_LINEAR, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_BITMAP, Call,
    declare, find_typed, is_keyword, parse_integer, parse_integer_or_reply, read_typed, record_write_result, reply_error,
    reply_integer, reply_syntax_error, string_or_empty,
)
from tenure._store.state.compiled cimport (
    MAX_VALUE_BYTES, NEVER, TYPE_STRING, check_value_size, drop_key, put_string, splice_string,
)
from tenure._store.tree.compiled cimport Item, Key


cdef extern from *:
    int __builtin_popcountll(unsigned long long word) noexcept nogil


cdef struct BitRange:
    # A range of bits; empty if the last is before the first.
    int64_t first
    int64_t last


# ------------------------------------------------------------------------------------------------------------ one bit

cdef bint parse_bit_offset(Call* c, int64_t* offset) noexcept nogil:
    if parse_integer(c.arguments[2], offset) and 0 <= offset[0] < <int64_t>MAX_VALUE_BYTES * 8:
        return True
    reply_error(c, b"ERR bit offset is not an integer or out of range")
    return False


cdef void getbit(Call* c) noexcept nogil:
    cdef bint refused
    cdef int64_t offset
    cdef Item* item
    if parse_bit_offset(c, &offset):
        item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
        if not refused:
            reply_integer(c, bit_at(string_or_empty(c, item), <uint64_t>offset))


cdef void setbit(Call* c) noexcept nogil:
    cdef bint refused, old
    cdef int64_t offset, bit
    cdef uint64_t at
    cdef Key value, byte
    cdef Item* item
    cdef char fresh
    if not parse_bit_offset(c, &offset):
        return
    if not parse_integer(c.arguments[3], &bit) or not 0 <= bit <= 1:
        reply_error(c, b"ERR bit is not an integer or out of range")
        return
    item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
    if refused:
        return
    value = string_or_empty(c, item)
    old = bit_at(value, <uint64_t>offset)
    at = <uint64_t>offset // 8
    if old != bit or at >= value.size:
        fresh = value.bytes[at] if at < value.size else 0
        fresh = <char>(fresh ^ (old != bit) << (7 - offset % 8))
        byte.bytes = &fresh
        byte.size = 1
        if not record_write_result(c, splice_string(&c.store.head, c.database, c.arguments[1], at, 1, byte)):
            return
    reply_integer(c, old)


# -------------------------------------------------------------------------------------------------------------- spans

cdef bint parse_bit_unit(Call* c, Key word, int64_t* unit) noexcept nogil:
    """Parse BYTE or BIT, and set `unit` to its size in bits."""
    unit[0] = 1 if is_keyword(word, b"bit") else 8
    if unit[0] == 1 or is_keyword(word, b"byte"):
        return True
    reply_syntax_error(c)
    return False


cdef BitRange resolve_bit_range(int64_t start, int64_t end, int64_t unit, uint64_t size) noexcept nogil:
    """Convert an inclusive range in units of `unit` bits to a span. Negative bounds count from the end."""
    cdef int64_t all = <int64_t>size * 8 // unit
    cdef BitRange span
    start = max(start + all if start < 0 else start, <int64_t>0)
    end = min(max(end + all if end < 0 else end, <int64_t>0), all - 1)
    span.first = start * unit if start <= end else 1
    span.last = end * unit + unit - 1 if start <= end else 0
    return span


cdef uint64_t popcount_bytes(const char* bytes, uint64_t size) noexcept nogil:
    cdef uint64_t count = 0, word
    while size >= 8:
        memcpy(&word, bytes, 8)
        count += <uint64_t>__builtin_popcountll(word)
        bytes += 8
        size -= 8
    word = 0
    memcpy(&word, bytes, size)
    return count + <uint64_t>__builtin_popcountll(word)


cdef uint64_t count_ones(Key value, BitRange span) noexcept nogil:
    """Count the set bits of whole bytes, then subtract those outside the span in the first and the last byte."""
    cdef int64_t first = span.first // 8, last = span.last // 8
    cdef uint64_t outside
    if span.first > span.last:
        return 0
    outside = <uint8_t>value.bytes[first] >> (8 - span.first % 8)
    outside |= <uint64_t>(<uint8_t>value.bytes[last] & ((1 << (7 - span.last % 8)) - 1)) << 8
    return popcount_bytes(value.bytes + first, <uint64_t>(last - first + 1)) - <uint64_t>__builtin_popcountll(outside)


cdef void bitcount(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
    cdef int64_t start = 0, end = -1, unit = 8
    cdef Key value
    if refused:
        return
    if item == NULL:
        reply_integer(c, 0)
        return
    if c.count == 3 or c.count > 5:
        reply_syntax_error(c)
        return
    if c.count > 3:
        if not parse_integer_or_reply(c, c.arguments[2], &start) or not parse_integer_or_reply(c, c.arguments[3], &end):
            return
        if start < 0 and end < 0 and start > end:
            reply_integer(c, 0)
            return
        if c.count == 5 and not parse_bit_unit(c, c.arguments[4], &unit):
            return
    value = string_or_empty(c, item)
    reply_integer(c, <int64_t>count_ones(value, resolve_bit_range(start, end, unit, value.size)))


cdef int64_t find_bit(Key value, BitRange span, bint bit) noexcept nogil:
    """The offset of the first bit in the span that equals `bit`, or -1."""
    cdef char others = 0 if bit else <char>0xFF
    cdef int64_t at = span.first
    while at <= span.last:
        if at % 8 == 0 and value.bytes[at // 8] == others:
            at += 8
        elif bit_at(value, <uint64_t>at) == bit:
            return at
        else:
            at += 1
    return -1


cdef void bitpos(Call* c) noexcept nogil:
    cdef bint refused
    cdef int64_t bit, start = 0, end = -1, unit = 8, found
    cdef Item* item
    cdef Key value
    cdef BitRange span
    if not parse_integer_or_reply(c, c.arguments[2], &bit):
        return
    if not 0 <= bit <= 1:
        reply_error(c, b"ERR The bit argument must be 1 or 0.")
        return
    item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
    if refused:
        return
    if item == NULL:
        reply_integer(c, -1 if bit else 0)
        return
    if c.count > 6:
        reply_syntax_error(c)
        return
    if c.count > 3 and not parse_integer_or_reply(c, c.arguments[3], &start):
        return
    if c.count == 6 and not parse_bit_unit(c, c.arguments[5], &unit):
        return
    if c.count > 4 and not parse_integer_or_reply(c, c.arguments[4], &end):
        return
    value = string_or_empty(c, item)
    span = resolve_bit_range(start, end, unit, value.size)
    found = find_bit(value, span, bit)
    if found < 0 and not bit and c.count < 5 and span.first <= span.last:
        found = <int64_t>value.size * 8     # the first bit after the end
    reply_integer(c, found)


# -------------------------------------------------------------------------------------------------------- combinations

cdef enum BitOperation:
    AND, OR, XOR, NOT


cdef bint parse_bit_operation(Call* c, BitOperation* operation) noexcept nogil:
    if is_keyword(c.arguments[1], b"and"):
        operation[0] = AND
    elif is_keyword(c.arguments[1], b"or"):
        operation[0] = OR
    elif is_keyword(c.arguments[1], b"xor"):
        operation[0] = XOR
    elif is_keyword(c.arguments[1], b"not"):
        operation[0] = NOT
    else:
        reply_syntax_error(c)
        return False
    if operation[0] == NOT and c.count != 4:
        reply_error(c, b"ERR BITOP NOT must be called with a single source key.")
        return False
    return True


cdef void apply_bit_operation(BitOperation operation, char* into, uint64_t size, Key value) noexcept nogil:
    cdef uint64_t i
    for i in range(value.size):
        if operation == AND:
            into[i] &= value.bytes[i]
        elif operation == OR:
            into[i] |= value.bytes[i]
        else:
            into[i] ^= value.bytes[i]
    if operation == AND:
        memset(into + value.size, 0, size - value.size)


cdef void bitop(Call* c) noexcept nogil:
    cdef BitOperation operation
    cdef Vec[char] result
    cdef bint refused
    cdef uint64_t size = 0, i
    cdef Key value
    if not parse_bit_operation(c, &operation):
        return
    for i in range(3, c.count):
        value = string_or_empty(c, read_typed(c, c.arguments[i], TYPE_STRING, &refused))
        if refused:
            return
        size = max(size, <uint64_t>value.size)
    if size == 0:
        if record_write_result(c, drop_key(&c.store.head, c.database, c.arguments[2])):
            reply_integer(c, 0)
        return
    memset(&result, 0, sizeof(result))
    if not record_write_result(c, check_value_size(&c.store.head, c.database, size, 0) and result.extend(size) != NULL):
        return
    memset(result.data, 0xFF if operation == AND or operation == NOT else 0, size)
    for i in range(3, c.count):
        apply_bit_operation(
            operation, result.data, size, string_or_empty(c, find_typed(c, c.arguments[i], TYPE_STRING, &refused)))
    value.bytes = result.data
    value.size = <uint32_t>size
    if record_write_result(c, put_string(&c.store.head, c.database, c.arguments[2], NEVER, value)):
        reply_integer(c, <int64_t>size)
    result.release()


declare(b"bitcount", bitcount, -2, FLAG_READ | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1, GROUP_BITMAP, b"2.6.0",
        b"Counts the bits that are set.")
declare(b"bitop", bitop, -4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 2, -1, 1,
        GROUP_BITMAP, b"2.6.0", b"Stores the result of a bitwise operation on strings.")
declare(b"bitpos", bitpos, -3, FLAG_READ | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1, GROUP_BITMAP, b"2.8.7",
        b"Finds the first set or clear bit.")
declare(b"getbit", getbit, 3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_BITMAP, b"2.2.0", b"Returns a bit.")
declare(b"setbit", setbit, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1, GROUP_BITMAP, b"2.2.0",
        b"Sets a bit and returns the old one.")
