"""Implements the `cmsgpack` library for Lua scripts.

A whole number is written as an integer. A table whose keys are exactly 1 to n is an array, even when it is empty.
Tables nested more than 16 deep are written as nil. All Lua strings are written with MessagePack's str type.

The encoding matches lua-cmsgpack 0.4, except that the fields of a map are sorted.
"""

from libc.math cimport NAN, isinf, isnan
from libc.stdint cimport int8_t, int16_t, int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy

cdef enum:
    MAX_PACKED_BYTES = 64 << 20
    MAX_PACK_DEPTH = 16
    MAX_UNPACK_DEPTH = 1000           # maximum nesting when unpacking


# ------------------------------------------------------------------------------------------------------------ writing

cdef void put_packed_bytes(State* L, Interpreter* i, const void* bytes, size_t size) noexcept nogil:
    if i.text.size + size > MAX_PACKED_BYTES or not i.text.append(bytes, size):
        lua.raise_(L, b"not enough memory")


cdef void put_type_header(State* L, Interpreter* i, uint8_t sign, uint64_t number, int bytes) noexcept nogil:
    """Write a type byte and a big-endian number."""
    cdef uint8_t head[9]
    cdef int at
    head[0] = sign
    for at in range(bytes):
        head[1 + at] = <uint8_t>(number >> 8 * (bytes - 1 - at))
    put_packed_bytes(L, i, head, 1 + bytes)


cdef void put_integer(State* L, Interpreter* i, int64_t value) noexcept nogil:
    if -32 <= value <= 127:
        put_type_header(L, i, <uint8_t>value, 0, 0)
    elif value > 0:
        if value <= 0xFF:
            put_type_header(L, i, 0xCC, <uint64_t>value, 1)
        elif value <= 0xFFFF:
            put_type_header(L, i, 0xCD, <uint64_t>value, 2)
        elif value <= <int64_t>0xFFFFFFFF:
            put_type_header(L, i, 0xCE, <uint64_t>value, 4)
        else:
            put_type_header(L, i, 0xCF, <uint64_t>value, 8)
    elif value >= -0x80:
        put_type_header(L, i, 0xD0, <uint64_t>value, 1)
    elif value >= -0x8000:
        put_type_header(L, i, 0xD1, <uint64_t>value, 2)
    elif value >= -<int64_t>0x80000000:
        put_type_header(L, i, 0xD2, <uint64_t>value, 4)
    else:
        put_type_header(L, i, 0xD3, <uint64_t>value, 8)


cdef void put_packed_number(State* L, Interpreter* i, double value) noexcept nogil:
    cdef float short_ = <float>value
    cdef uint32_t half
    cdef uint64_t full
    if -9_223_372_036_854_775_808.0 <= value < 9_223_372_036_854_775_808.0 and <double><int64_t>value == value:
        put_integer(L, i, <int64_t>value)
    elif <double>short_ == value:
        memcpy(&half, &short_, 4)
        put_type_header(L, i, 0xCA, half, 4)
    else:
        memcpy(&full, &value, 8)
        put_type_header(L, i, 0xCB, full, 8)


cdef void put_length_header(
        State* L, Interpreter* i, uint8_t few, uint64_t fewer_than, uint8_t many, uint64_t count) noexcept nogil:
    if count < fewer_than:
        put_type_header(L, i, <uint8_t>(few | count), 0, 0)
    elif count <= 0xFFFF:
        put_type_header(L, i, many, count, 2)
    else:
        put_type_header(L, i, many + 1, count, 4)


cdef bint is_array(State* L, uint64_t* count) noexcept nogil:
    """Whether the table on top is an array. Also counts its pairs."""
    cdef double key, most = 0
    cdef bint plain = True
    count[0] = 0
    lua.pushnil(L)
    while lua.next(L, -2):
        pop(L, 1)
        key = lua.tonumber(L, -1) if plain and lua.type(L, -1) == LUA_NUMBER else 0
        plain = plain and 1 <= key < 2_147_483_648.0 and <double><int64_t>key == key
        most = max(most, key)
        count[0] += 1
    return plain and most == <double>count[0]


cdef void put_table(State* L, Interpreter* i, int level) noexcept nogil:
    cdef uint64_t count, at
    cdef size_t first = i.fields.size, offset
    if not lua.checkstack(L, 6):
        lua.raise_(L, b"in function mp_encode_lua_table")
    if is_array(L, &count):
        put_length_header(L, i, 0x90, 16, 0xDC, count)
        for at in range(count):
            lua.rawgeti(L, -1, <int>(at + 1))
            put_packed_value(L, i, level + 1)
        return
    put_length_header(L, i, 0x80, 16, 0xDE, count)
    lua.pushnil(L)
    while lua.next(L, -2):
        offset = i.text.size
        lua.pushvalue(L, -2)
        put_packed_value(L, i, level + 1)
        put_packed_value(L, i, level + 1)
        add_field(L, i, offset)
    sort_fields(L, i, first)


cdef void put_packed_value(State* L, Interpreter* i, int level) noexcept nogil:
    """Write the value on top, and pop it."""
    cdef int type = lua.type(L, -1)
    cdef const char* text
    cdef size_t size
    count_work(L, i, 1)
    if type == LUA_STRING:
        text = lua.tolstring(L, -1, &size)
        if 32 <= size <= 0xFF:
            put_type_header(L, i, 0xD9, size, 1)
        else:
            put_length_header(L, i, 0xA0, 32, 0xDA, size)
        put_packed_bytes(L, i, text, size)
    elif type == LUA_BOOLEAN:
        put_type_header(L, i, 0xC3 if lua.toboolean(L, -1) else 0xC2, 0, 0)
    elif type == LUA_NUMBER:
        put_packed_number(L, i, lua.tonumber(L, -1))
    elif type == LUA_TABLE and level < MAX_PACK_DEPTH:
        put_table(L, i, level)
    else:
        put_type_header(L, i, 0xC0, 0, 0)
    pop(L, 1)


cdef int msgpack_pack(State* L) noexcept nogil:
    cdef Interpreter* i = interpreter_of(L)
    cdef int count = lua.gettop(L), at
    if count == 0:
        return lua.argument_error(L, 0, b"MessagePack pack needs input.")
    i.text.clear()
    i.fields.clear()
    for at in range(count):
        lua.pushvalue(L, at + 1)
        put_packed_value(L, i, 0)
    count_coded_bytes(i, i.text.size)
    lua.pushlstring(L, i.text.data, i.text.size)
    if i.text.capacity > 1 << 20:
        i.text.release()
    return 1


# ------------------------------------------------------------------------------------------------------------ reading

cdef struct MsgpackReader:
    const uint8_t* at
    const uint8_t* end
    int depth


cdef const uint8_t* read_packed_bytes(State* L, MsgpackReader* p, uint64_t size) noexcept nogil:
    cdef const uint8_t* found = p.at
    if size > <uint64_t>(p.end - p.at):
        lua.raise_(L, b"Missing bytes in input.")
    p.at += size
    return found


cdef uint64_t read_packed_number(State* L, MsgpackReader* p, int bytes) noexcept nogil:
    cdef const uint8_t* found = read_packed_bytes(L, p, bytes)
    cdef uint64_t number = 0
    cdef int at
    for at in range(bytes):
        number = number << 8 | found[at]
    return number


cdef void push_string(State* L, MsgpackReader* p, uint64_t size) noexcept nogil:
    lua.pushlstring(L, <const char*>read_packed_bytes(L, p, size), size)


cdef void push_table(State* L, MsgpackReader* p, uint64_t count, bint pairs) noexcept nogil:
    cdef uint64_t at
    p.depth += 1
    if p.depth > MAX_UNPACK_DEPTH or not lua.checkstack(L, 4):
        lua.raise_(L, b"too many nested tables in input")
    lua.createtable(L, 0, 0)
    for at in range(count):
        push_packed_value(L, p)
        if not pairs:
            lua.rawseti(L, -2, <int>(at + 1))
            continue
        if lua.type(L, -1) == LUA_NIL:
            lua.raise_(L, b"table index is nil")
        if lua.type(L, -1) == LUA_NUMBER and isnan(lua.tonumber(L, -1)):
            lua.raise_(L, b"table index is NaN")
        push_packed_value(L, p)
        lua.rawset(L, -3)
    p.depth -= 1


cdef void push_float(State* L, MsgpackReader* p, int bytes) noexcept nogil:
    cdef uint64_t full = read_packed_number(L, p, bytes)
    cdef uint32_t half = <uint32_t>full
    cdef float short_
    cdef double value
    if bytes == 4:
        memcpy(&short_, &half, 4)
        value = short_
    else:
        memcpy(&value, &full, 8)
    if isnan(value):
        value = NAN             # normalise NaN: LuaJIT stores other values in NaN's bits
    lua.pushnumber(L, value)


cdef void push_packed_value(State* L, MsgpackReader* p) noexcept nogil:
    cdef uint8_t sign = read_packed_bytes(L, p, 1)[0]
    if not lua.checkstack(L, 1):
        lua.raise_(L, b"stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")
    if sign < 0x80:
        lua.pushnumber(L, sign)
    elif sign < 0x90:
        push_table(L, p, sign & 0xF, True)
    elif sign < 0xA0:
        push_table(L, p, sign & 0xF, False)
    elif sign < 0xC0:
        push_string(L, p, sign & 0x1F)
    elif sign >= 0xE0:
        lua.pushnumber(L, <int8_t>sign)
    elif sign == 0xC0:
        lua.pushnil(L)
    elif sign == 0xC2 or sign == 0xC3:
        lua.pushboolean(L, sign & 1)
    elif sign == 0xCA or sign == 0xCB:
        push_float(L, p, 4 if sign == 0xCA else 8)
    elif 0xCC <= sign <= 0xCF:
        # 64-bit integers are signed in Lua 5.1.
        lua.pushnumber(L, <double><int64_t>read_packed_number(L, p, 1 << (sign - 0xCC)))
    elif sign == 0xD0:
        lua.pushnumber(L, <int8_t>read_packed_number(L, p, 1))
    elif sign == 0xD1:
        lua.pushnumber(L, <int16_t>read_packed_number(L, p, 2))
    elif sign == 0xD2:
        lua.pushnumber(L, <int32_t>read_packed_number(L, p, 4))
    elif sign == 0xD3:
        lua.pushnumber(L, <double><int64_t>read_packed_number(L, p, 8))
    elif 0xD9 <= sign <= 0xDB:
        push_string(L, p, read_packed_number(L, p, 1 << (sign - 0xD9)))
    elif sign == 0xDC or sign == 0xDD:
        push_table(L, p, read_packed_number(L, p, 2 if sign == 0xDC else 4), False)
    elif sign == 0xDE or sign == 0xDF:
        push_table(L, p, read_packed_number(L, p, 2 if sign == 0xDE else 4), True)
    else:
        lua.raise_(L, b"Bad data format in input.")


cdef int unpack_values(State* L, int limit, int offset, bint everything) noexcept nogil:
    """Unpack up to `limit` values from `offset`, and return the next offset before them.

    With `everything`, unpack all values and return no offset.
    """
    cdef MsgpackReader p
    cdef size_t size
    cdef const char* bytes
    cdef int count = 0
    if lua.type(L, 1) != LUA_STRING and lua.type(L, 1) != LUA_NUMBER:
        return lua.argument_error(L, 1, b"string expected")
    bytes = lua.tolstring(L, 1, &size)
    if offset < 0 or limit < 0:
        return lua.raise_(L, b"Invalid request to unpack with offset of %d and limit of %d.", offset, <int>size)
    if <size_t>offset > size:
        return lua.raise_(L, b"Start offset %d greater than input length %d.", offset, <int>size)
    count_coded_bytes(interpreter_of(L), size - offset)
    lua.settop(L, 1)
    p.at = <const uint8_t*>bytes + offset
    p.end = <const uint8_t*>bytes + size
    p.depth = 0
    while p.at < p.end and (everything or count < limit):
        push_packed_value(L, &p)
        count += 1
    if everything:
        return count
    lua.pushnumber(L, -1 if p.at == p.end else <double>(p.at - <const uint8_t*>bytes))
    lua.insert(L, 2)
    return count + 1


cdef int optional_integer_at(State* L, int at, int otherwise) noexcept nogil:
    cdef double value
    if lua.gettop(L) < at or lua.type(L, at) == LUA_NIL:
        return otherwise
    value = lua.tonumber(L, at)
    if lua.type(L, at) != LUA_NUMBER or isnan(value) or isinf(value):
        lua.argument_error(L, at, b"number expected")
    return <int>max(-2_147_483_647.0, min(value, 2_147_483_647.0))


cdef int msgpack_unpack(State* L) noexcept nogil:
    return unpack_values(L, 0, 0, True)


cdef int unpack_one(State* L) noexcept nogil:
    return unpack_values(L, 1, optional_integer_at(L, 2, 0), False)


cdef int unpack_limit(State* L) noexcept nogil:
    cdef int limit = optional_integer_at(L, 2, 0), offset = optional_integer_at(L, 3, 0)
    return unpack_values(L, limit, offset, limit == 0 and offset == 0)


cdef void push_msgpack(State* L) noexcept nogil:
    lua.createtable(L, 0, 8)
    put_function(L, b"pack", msgpack_pack)
    put_function(L, b"unpack", msgpack_unpack)
    put_function(L, b"unpack_one", unpack_one)
    put_function(L, b"unpack_limit", unpack_limit)
    lua.pushstring(L, b"cmsgpack")
    lua.setfield(L, -2, b"_NAME")
    lua.pushstring(L, b"lua-cmsgpack 0.4.0")
    lua.setfield(L, -2, b"_VERSION")
