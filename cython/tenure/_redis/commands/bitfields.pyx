"""BITFIELD and BITFIELD_RO: get, set and increment integers of any width at any bit offset of a string."""

from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_LINEAR, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_BITMAP, Call,
    declare, find_typed, is_keyword, parse_integer, parse_integer_or_reply, peek_key, read_typed, record_write_result,
    reply_array, reply_error, reply_integer, reply_nil, reply_syntax_error, string_or_empty,
)
from tenure._store.state.compiled cimport MAX_VALUE_BYTES, TYPE_STRING, splice_string
from tenure._store.tree.compiled cimport Item, Key


cdef extern from *:
    ctypedef long long Wide "__int128"      # wide enough for every sum


cdef enum:
    MAX_IN_PLACE_WRITES = 64    # up to this many writes run in place: each copies the whole string, but logs only its own bytes

cdef enum BitfieldAction:
    GET, SET, INCREMENT

cdef enum OverflowMode:
    WRAP, SATURATE, FAIL

cdef struct BitfieldOp:
    BitfieldAction action
    OverflowMode overflow
    bint is_signed
    uint32_t width
    uint64_t offset
    int64_t operand             # the value of SET, or the increment of INCRBY


# ---------------------------------------------------------------------------------------------------------- arguments

cdef bint parse_bitfield_type(Call* c, Key word, BitfieldOp* f) noexcept nogil:
    cdef Key digits = word
    cdef int64_t width = 0
    digits.bytes += 1
    digits.size -= 1
    f.is_signed = word.size != 0 and word.bytes[0] == c"i"
    if (
        word.size < 2 or not (f.is_signed or word.bytes[0] == c"u") or not parse_integer(digits, &width)
        or not 1 <= width <= (64 if f.is_signed else 63)
    ):
        reply_error(c, b"ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")
        return False
    f.width = <uint32_t>width
    return True


cdef bint parse_bitfield_offset(Call* c, Key word, BitfieldOp* f) noexcept nogil:
    """Parse a bit offset. With the prefix `#`, the offset counts fields of this width: `#3` is the fourth field."""
    cdef bint counts_fields = word.size != 0 and word.bytes[0] == c"#"
    cdef int64_t offset
    word.bytes += counts_fields
    word.size -= counts_fields
    if (
        not parse_integer(word, &offset) or not 0 <= offset < <int64_t>MAX_VALUE_BYTES * 8
        or offset * (f.width if counts_fields else 1) >= <int64_t>MAX_VALUE_BYTES * 8
    ):
        reply_error(c, b"ERR bit offset is not an integer or out of range")
        return False
    f.offset = <uint64_t>offset * (f.width if counts_fields else 1)
    return True


cdef bint parse_overflow_mode(Call* c, Key word, OverflowMode* overflow) noexcept nogil:
    if is_keyword(word, b"wrap"):
        overflow[0] = WRAP
    elif is_keyword(word, b"sat"):
        overflow[0] = SATURATE
    elif is_keyword(word, b"fail"):
        overflow[0] = FAIL
    else:
        reply_error(c, b"ERR Invalid OVERFLOW type specified")
        return False
    return True


cdef bint parse_bitfields(Call* c, Vec[BitfieldOp]* fields) noexcept nogil:
    cdef OverflowMode overflow = WRAP
    cdef uint32_t i = 2, left
    cdef BitfieldOp f
    while i < c.count:
        left = c.count - i - 1
        if is_keyword(c.arguments[i], b"overflow") and left:
            if not parse_overflow_mode(c, c.arguments[i + 1], &overflow):
                return False
            i += 2
            continue
        if is_keyword(c.arguments[i], b"get") and left >= 2:
            f.action = GET
        elif is_keyword(c.arguments[i], b"set") and left >= 3:
            f.action = SET
        elif is_keyword(c.arguments[i], b"incrby") and left >= 3:
            f.action = INCREMENT
        else:
            reply_syntax_error(c)
            return False
        f.overflow = overflow
        f.operand = 0
        if not parse_bitfield_type(c, c.arguments[i + 1], &f) or not parse_bitfield_offset(c, c.arguments[i + 2], &f):
            return False
        if f.action != GET and not parse_integer_or_reply(c, c.arguments[i + 3], &f.operand):
            return False
        if not fields.push(f):
            c.out_of_memory = c.store_full = True
            return False
        i += 3 if f.action == GET else 4
    return True


# ------------------------------------------------------------------------------------------------------------- fields

cdef Wide read_field(Key value, const BitfieldOp* f) noexcept nogil:
    cdef uint64_t bits = 0, at
    for at in range(f.offset, f.offset + f.width):
        bits = bits << 1 | bit_at(value, at)
    return bits_to_integer(bits, f)


cdef Wide bits_to_integer(uint64_t bits, const BitfieldOp* f) noexcept nogil:
    """Interpret the lowest `f.width` bits of `bits` as a number of the field's type."""
    cdef uint32_t unused = 64 - f.width
    if f.is_signed:
        return <Wide>(<int64_t>(bits << unused) >> unused)
    return <Wide>(bits << unused >> unused)


cdef void put_bits(uint8_t* bytes, uint64_t offset, uint32_t width, uint64_t bits) noexcept nogil:
    cdef uint64_t at
    cdef uint32_t i, shift
    for i in range(width):
        at = offset + width - 1 - i
        shift = <uint32_t>(7 - at % 8)
        bytes[at // 8] = <uint8_t>((bytes[at // 8] & ~(1 << shift)) | (bits >> i & 1) << shift)


cdef bint write_field(Call* c, const BitfieldOp* f, uint64_t bits) noexcept nogil:
    """Write `bits` into the field. The string must already reach the end of the field."""
    cdef bint refused
    cdef Key value = string_or_empty(c, find_typed(c, c.arguments[1], TYPE_STRING, &refused)), chunk
    cdef uint64_t first = f.offset // 8, last = (f.offset + f.width - 1) // 8
    cdef uint8_t bytes[9]
    memcpy(bytes, value.bytes + first, last - first + 1)
    put_bits(bytes, f.offset % 8, f.width, bits)
    chunk.bytes = <const char*>bytes
    chunk.size = <uint32_t>(last - first + 1)
    return record_write_result(c, splice_string(&c.store.head, c.database, c.arguments[1], first, chunk.size, chunk))


cdef bint apply_overflow(const BitfieldOp* f, Wide* number) noexcept nogil:
    """Apply the OVERFLOW mode to `number`, so that it fits the field. Returns False on an overflow in the mode FAIL."""
    cdef Wide one = 1
    cdef Wide least = -(one << (f.width - 1)) if f.is_signed else 0
    cdef Wide greatest = (one << (f.width - f.is_signed)) - 1
    if least <= number[0] <= greatest:
        return True
    if f.overflow == SATURATE:
        number[0] = greatest if number[0] > greatest else least
    elif f.overflow == WRAP:
        number[0] = bits_to_integer(<uint64_t>number[0], f)
    return f.overflow != FAIL


cdef bint evaluate_bitfield_op(Call* c, Key value, const BitfieldOp* f, uint64_t* bits) noexcept nogil:
    """Evaluate one subcommand and append its reply. Returns True if the caller must write `bits` to the field."""
    cdef Wide old = read_field(value, f), fresh
    if f.action == GET:
        reply_integer(c, <int64_t>old)
        return False
    if f.action == INCREMENT:
        fresh = old + f.operand
    else:
        fresh = <Wide>f.operand if f.is_signed else <Wide><uint64_t>f.operand
    if not apply_overflow(f, &fresh):
        reply_nil(c)
        return False
    reply_integer(c, <int64_t>(fresh if f.action == INCREMENT else old))
    bits[0] = <uint64_t>fresh
    return fresh != old


cdef void run_in_place(Call* c, const Vec[BitfieldOp]* fields) noexcept nogil:
    cdef uint64_t bits = 0, i
    for i in range(fields.size):
        if evaluate_bitfield_op(c, string_or_empty(c, peek_key(c, c.arguments[1])), &fields.data[i], &bits) and not write_field(
                c, &fields.data[i], bits):
            return


cdef void run_on_copy(Call* c, const Vec[BitfieldOp]* fields) noexcept nogil:
    """Change a copy of the string, and write the changed range back at once."""
    cdef Key value = string_or_empty(c, peek_key(c, c.arguments[1]))
    cdef uint64_t first = UINT64_MAX, end = 0, bits = 0, i
    cdef const BitfieldOp* f
    cdef Vec[char] copy
    memset(&copy, 0, sizeof(copy))
    if not record_write_result(c, copy.assign(value.bytes, value.size)):
        return
    value.bytes = copy.data
    for i in range(fields.size):
        f = &fields.data[i]
        if evaluate_bitfield_op(c, value, f, &bits):
            put_bits(<uint8_t*>copy.data, f.offset, f.width, bits)
            first = min(first, f.offset // 8)
            end = max(end, (f.offset + f.width + 7) // 8)
    if first < end:
        value.bytes += first
        value.size = <uint32_t>(end - first)
        record_write_result(c, splice_string(&c.store.head, c.database, c.arguments[1], first, value.size, value))
    copy.release()


cdef bint extend_string(Call* c, const Vec[BitfieldOp]* fields, const Item* item) noexcept nogil:
    """Extend the string to the end of every field that may be written."""
    cdef uint64_t bytes = 0, i
    cdef Key zero
    for i in range(fields.size):
        if fields.data[i].action != GET:
            bytes = max(bytes, (fields.data[i].offset + fields.data[i].width + 7) // 8)
    if bytes <= string_or_empty(c, item).size:
        return True
    zero.bytes = b"\0"
    zero.size = 1
    return record_write_result(c, splice_string(&c.store.head, c.database, c.arguments[1], bytes - 1, 0, zero))


cdef void run_bitfield(Call* c, bint only_reads) noexcept nogil:
    cdef bint refused
    cdef Vec[BitfieldOp] fields
    cdef Item* item
    cdef uint64_t writes = 0, i
    memset(&fields, 0, sizeof(fields))
    if not parse_bitfields(c, &fields):
        fields.release()
        return
    for i in range(fields.size):
        writes += fields.data[i].action != GET
    if only_reads and writes:
        reply_error(c, b"ERR BITFIELD_RO only supports the GET subcommand")
        fields.release()
        return
    if writes:
        item = find_typed(c, c.arguments[1], TYPE_STRING, &refused)
    else:
        item = read_typed(c, c.arguments[1], TYPE_STRING, &refused)
    if not refused and extend_string(c, &fields, item):
        reply_array(c, fields.size)
        if writes > MAX_IN_PLACE_WRITES:
            run_on_copy(c, &fields)
        else:
            run_in_place(c, &fields)
    fields.release()


cdef void bitfield(Call* c) noexcept nogil:
    run_bitfield(c, False)


cdef void bitfield_ro(Call* c) noexcept nogil:
    run_bitfield(c, True)


declare(b"bitfield", bitfield, -2, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1,
        GROUP_BITMAP, b"3.2.0", b"Reads and changes integers of any width in a string.")
declare(b"bitfield_ro", bitfield_ro, -2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_BITMAP, b"6.0.0",
        b"Reads integers of any width in a string.")
