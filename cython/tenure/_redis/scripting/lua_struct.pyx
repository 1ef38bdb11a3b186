"""Implements the `struct` library for Lua scripts, with these format letters:

    > <         big-endian, little-endian               ![n]    align numbers to their size, but to at most n
    b B h H     signed and unsigned, of 1 and 2 bytes   l L T   of 8 bytes      i[n] I[n]   of n bytes (default 4)
    f d         floating point                          x       a zero byte
    c[n]        n bytes of a string; c0 packs the whole string, and unpacks as many bytes as the previous number says
    s           a zero-terminated string
"""

from libc.math cimport NAN, isnan
from libc.stdint cimport INT64_MIN, int64_t, uint8_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memchr, memcpy

cdef enum:
    MAX_STRUCT_BYTES = 64 << 20
    MAX_INTEGER_BYTES = 32     # maximum size of an integer, in bytes
    MAX_FORMAT_COUNT = 1 << 30
    ALIGNMENT = 8

cdef struct FormatParser:
    const char* at
    bint is_big_endian          # big-endian
    size_t align
    char kind                   # the format letter of the current item
    size_t size                 # the item's size in bytes
    size_t padding              # bytes of padding before the item


cdef bint is_integer_format(char kind) noexcept nogil:
    return kind == c"b" or kind == c"B" or kind == c"h" or kind == c"H" or kind == c"l" or kind == c"L" or kind == c"i" or (
        kind == c"I" or kind == c"T")


cdef bint is_signed(char kind) noexcept nogil:
    return kind >= c"a"


cdef size_t parse_format_count(State* L, FormatParser* f, size_t otherwise) noexcept nogil:
    cdef size_t count = 0
    if not c"0" <= f.at[0] <= c"9":
        return otherwise
    while c"0" <= f.at[0] <= c"9":
        count = count * 10 + (f.at[0] - c"0")
        if count > MAX_FORMAT_COUNT:
            lua.raise_(L, b"integral size overflow")
        f.at += 1
    return count


cdef bint is_power_of_two(size_t value) noexcept nogil:
    return value > 0 and value & (value - 1) == 0


cdef size_t parse_item_size(State* L, FormatParser* f) noexcept nogil:
    cdef char kind = f.kind
    cdef char text[32]
    cdef size_t size
    if kind == c"b" or kind == c"B" or kind == c"x":
        return 1
    if kind == c"h" or kind == c"H":
        return 2
    if kind == c"f":
        return 4
    if kind == c"l" or kind == c"L" or kind == c"d" or kind == c"T":
        return 8
    if kind == c"c":
        return parse_format_count(L, f, 1)
    if kind == c"i" or kind == c"I":
        size = parse_format_count(L, f, 4)
        if size > MAX_INTEGER_BYTES:
            lua.raise_(L, b"integral size %d is larger than limit of %d", <int>size, <int>MAX_INTEGER_BYTES)
        return size
    if kind != c"s" and kind != c" " and kind != c"<" and kind != c">" and kind != c"!":
        snprintf(text, sizeof(text), b"invalid format option '%c'", kind)
        lua.argument_error(L, 1, text)
    return 0


cdef bint next_format_item(State* L, FormatParser* f, size_t total) noexcept nogil:
    """Parse the next part of the format, for the offset `total`. False at the end."""
    cdef size_t size
    while f.at[0] != 0:
        f.kind = f.at[0]
        f.at += 1
        f.size = parse_item_size(L, f)
        f.padding = 0
        if f.kind == c">" or f.kind == c"<":
            f.is_big_endian = f.kind == c">"
        elif f.kind == c"!":
            f.align = parse_format_count(L, f, ALIGNMENT)
            if not is_power_of_two(f.align):
                lua.raise_(L, b"alignment %d is not a power of 2", <int>f.align)
        elif f.kind != c" ":
            if f.size and f.kind != c"c" and f.align > 1:
                # A size that is not a power of 2 gives odd padding, as in the original library.
                size = min(f.size, f.align)
                f.padding = (size - (total & (size - 1))) & (size - 1)
            return True
    return False


cdef void format_parser_init(State* L, FormatParser* f) noexcept nogil:
    if lua.type(L, 1) != LUA_STRING and lua.type(L, 1) != LUA_NUMBER:
        lua.argument_error(L, 1, b"string expected")
    f.at = lua.tolstring(L, 1, NULL)
    f.is_big_endian = False
    f.align = 1


cdef void reverse_bytes(char* bytes, size_t size) noexcept nogil:
    cdef size_t i
    cdef char kept
    for i in range(size // 2):
        kept = bytes[i]
        bytes[i] = bytes[size - 1 - i]
        bytes[size - 1 - i] = kept


# ------------------------------------------------------------------------------------------------------------ packing

cdef char* extend_output(State* L, Interpreter* i, size_t size) noexcept nogil:
    """Extend the packed output by `size` bytes, and return them for the caller to fill."""
    cdef char* added = i.text.extend(size) if i.text.size + size <= MAX_STRUCT_BYTES else NULL
    if added == NULL:
        lua.raise_(L, b"not enough memory")
    return added


cdef double number_argument(State* L, int at) noexcept nogil:
    if lua.type(L, at) != LUA_NUMBER and (lua.type(L, at) != LUA_STRING or lua.tonumber(L, at) == 0):
        lua.type_error(L, at, b"number")
    return lua.tonumber(L, at)


cdef void pack_integer(double value, FormatParser* f, char* into) noexcept nogil:
    cdef uint64_t bits
    cdef size_t i
    if isnan(value) or value < -9_223_372_036_854_775_808.0 or value >= 18_446_744_073_709_551_616.0:
        bits = <uint64_t>INT64_MIN
    elif value < 9_223_372_036_854_775_808.0:
        bits = <uint64_t><int64_t>value
    else:
        bits = <uint64_t>value
    for i in range(f.size):
        into[i] = <char>(bits >> 8 * i) if i < 8 else 0
    if f.is_big_endian:
        reverse_bytes(into, f.size)


cdef void pack_float(double value, FormatParser* f, char* into) noexcept nogil:
    cdef float short_ = <float>value
    if f.size == 4:
        memcpy(into, &short_, 4)
    else:
        memcpy(into, &value, 8)
    if f.is_big_endian:
        reverse_bytes(into, f.size)


cdef int struct_pack(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    cdef FormatParser f
    cdef int argument = 2
    cdef size_t size
    cdef const char* text
    format_parser_init(L, &f)
    i.text.clear()
    while next_format_item(L, &f, i.text.size):
        while f.padding:
            extend_output(L, i, 1)[0] = 0
            f.padding -= 1
        if f.kind == c"x":
            extend_output(L, i, 1)[0] = 0
            continue
        if is_integer_format(f.kind):
            pack_integer(number_argument(L, argument), &f, extend_output(L, i, f.size))
        elif f.kind == c"f" or f.kind == c"d":
            pack_float(number_argument(L, argument), &f, extend_output(L, i, f.size))
        else:
            if lua.type(L, argument) != LUA_STRING and lua.type(L, argument) != LUA_NUMBER:
                lua.argument_error(L, argument, b"string expected")
            text = lua.tolstring(L, argument, &size)
            if size < f.size:
                lua.argument_error(L, argument + 1, b"string too short")
            if f.size:
                size = f.size
            memcpy(extend_output(L, i, size), text, size)
            if f.kind == c"s":
                extend_output(L, i, 1)[0] = 0
        argument += 1
    lua.pushlstring(L, i.text.data, i.text.size)
    return 1


# ---------------------------------------------------------------------------------------------------------- unpacking

cdef double unpack_integer(const char* bytes, FormatParser* f) noexcept nogil:
    cdef uint64_t bits = 0
    cdef size_t i
    for i in range(min(f.size, <size_t>8)):
        bits |= <uint64_t><uint8_t>bytes[f.size - 1 - i if f.is_big_endian else i] << 8 * i
    if not is_signed(f.kind):
        return <double>bits
    if f.size < 8 and f.size and bits >> (8 * f.size - 1):
        bits |= ~<uint64_t>0 << 8 * f.size
    return <double><int64_t>bits


cdef double unpack_float(const char* bytes, FormatParser* f) noexcept nogil:
    cdef char copy[8]
    cdef float short_
    cdef double value
    memcpy(copy, bytes, f.size)
    if f.is_big_endian:
        reverse_bytes(copy, f.size)
    if f.size == 4:
        memcpy(&short_, copy, 4)
        value = short_
    else:
        memcpy(&value, copy, 8)
    return NAN if isnan(value) else value       # normalise NaN: LuaJIT stores other values in NaN's bits


cdef int struct_unpack(State* L) noexcept nogil:
    cdef FormatParser f
    cdef size_t size, at
    cdef const char* bytes
    cdef const char* end
    cdef double begins = 1
    format_parser_init(L, &f)
    if lua.type(L, 2) != LUA_STRING and lua.type(L, 2) != LUA_NUMBER:
        return lua.argument_error(L, 2, b"string expected")
    bytes = lua.tolstring(L, 2, &size)
    if lua.gettop(L) > 2 and lua.type(L, 3) != LUA_NIL:
        begins = number_argument(L, 3)
    if -1 < begins < 1:
        return lua.argument_error(L, 3, b"offset must be 1 or greater")
    if not begins >= 1:
        return lua.argument_error(L, 2, b"data string too short")
    at = <size_t>min(begins, 1e15) - 1
    lua.settop(L, 2)
    while next_format_item(L, &f, at):
        at += f.padding
        if at > size or f.size > size - at:
            return lua.argument_error(L, 2, b"data string too short")
        if not lua.checkstack(L, 2):
            return lua.raise_(L, b"stack overflow (too many results)")
        if is_integer_format(f.kind):
            lua.pushnumber(L, unpack_integer(bytes + at, &f))
        elif f.kind == c"f" or f.kind == c"d":
            lua.pushnumber(L, unpack_float(bytes + at, &f))
        elif f.kind == c"c":
            if f.size == 0:
                if lua.gettop(L) < 3 or lua.type(L, -1) != LUA_NUMBER:
                    return lua.raise_(L, b"format 'c0' needs a previous size")
                if not 0 <= lua.tonumber(L, -1) <= <double>(size - at):
                    return lua.argument_error(L, 2, b"data string too short")
                f.size = <size_t>lua.tonumber(L, -1)
                pop(L, 1)
            lua.pushlstring(L, bytes + at, f.size)
        elif f.kind == c"s":
            end = <const char*>memchr(bytes + at, 0, size - at)
            if end == NULL:
                return lua.raise_(L, b"unfinished string in data")
            f.size = end - (bytes + at) + 1
            lua.pushlstring(L, bytes + at, f.size - 1)
        at += f.size
    if not lua.checkstack(L, 1):
        return lua.raise_(L, b"stack overflow (too many results)")
    lua.pushnumber(L, <double>(at + 1))
    return lua.gettop(L) - 2


cdef int struct_size(State* L) noexcept nogil:
    cdef FormatParser f
    cdef size_t total = 0
    format_parser_init(L, &f)
    while next_format_item(L, &f, total):
        if f.kind == c"s":
            return lua.argument_error(L, 1, b"option 's' has no fixed size")
        if f.kind == c"c" and f.size == 0:
            return lua.argument_error(L, 1, b"option 'c0' has no fixed size")
        total += f.padding + f.size
    lua.pushnumber(L, <double>total)
    return 1


cdef void push_struct(State* L) noexcept nogil:
    lua.createtable(L, 0, 4)
    put_function(L, b"pack", struct_pack)
    put_function(L, b"unpack", struct_unpack)
    put_function(L, b"size", struct_size)
