"""Converts Redis replies to Lua values and back, by Redis's rules."""

from libc.math cimport isnan
from libc.stdint cimport INT64_MIN, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport strtod
from libc.string cimport memchr, strlen

from tenure._core.literals cimport append_literal
from tenure._net.compiled cimport emit_bulk, emit_error, emit_raw
from tenure._redis.compiled cimport (
    MAX_REPLY_BYTES, Call, insert_array_header, insert_map_header, reply_array, reply_boolean, reply_float, reply_integer,
    reply_nil,
)

cdef enum:
    MAX_REPLY_DEPTH = 1000           # array nesting limit; Redis allows about 8000, which few clients can read
    NAME_ERR = 1                     # upvalues
    NAME_OK = 2
    NAME_DOUBLE = 3
    NAME_BIG_NUMBER = 4
    NAME_VERBATIM = 5
    NAME_MAP = 6
    NAME_SET = 7
    NAME_STRING = 8


# ------------------------------------------------------------------------------------------------------ from replies

cdef struct ReplyReader:
    const char* at
    const char* end


cdef int64_t parse_header_number(ReplyReader* r) noexcept nogil:
    """Parse the number after a type byte. Our own replies are well formed."""
    cdef int64_t value = 0
    cdef bint below = r.at[0] == c"-"
    r.at += below
    while r.at[0] != c"\r":
        value = value * 10 + (r.at[0] - c"0")
        r.at += 1
    r.at += 2
    return -value if below else value


cdef void push_line(State* L, ReplyReader* r) noexcept nogil:
    cdef const char* end = <const char*>memchr(r.at, c"\r", r.end - r.at)
    lua.pushlstring(L, r.at, end - r.at)
    r.at = end + 2


cdef void wrap_in_table(State* L, const char* name) noexcept nogil:
    """Replace the value on top of the stack with the table {name = value}."""
    lua.createtable(L, 0, 1)
    lua.insert(L, -2)
    lua.setfield(L, -2, name)


cdef void push_error(State* L, const char* text, size_t size) noexcept nogil:
    """Pushes the table {err = text}."""
    lua.createtable(L, 0, 2)
    lua.pushlstring(L, text, size)
    lua.setfield(L, -2, b"err")


cdef void push_error_line(State* L, ReplyReader* r) noexcept nogil:
    cdef const char* end = <const char*>memchr(r.at, c"\r", r.end - r.at)
    push_error(L, r.at, end - r.at)
    lua.pushboolean(L, True)
    lua.setfield(L, -2, b"ignore_error_stats_update")
    r.at = end + 2


cdef void push_collection(State* L, ReplyReader* r, char kind) noexcept nogil:
    cdef int64_t count = parse_header_number(r)
    cdef int at
    if count < 0:
        lua.pushboolean(L, False)
        return
    if not lua.checkstack(L, 6):
        lua.raise_(L, b"reached lua stack limit")
    if kind == c"*" or kind == c">":
        lua.createtable(L, <int>count, 0)
        for at in range(<int>count):
            push_next_reply(L, r)
            lua.rawseti(L, -2, at + 1)
        return
    lua.createtable(L, 0, <int>count)
    while count:
        count -= 1
        push_next_reply(L, r)
        if kind == c"%":
            push_next_reply(L, r)
        else:
            lua.pushboolean(L, True)
        lua.rawset(L, -3)
    wrap_in_table(L, b"map" if kind == c"%" else b"set")


cdef void push_next_reply(State* L, ReplyReader* r) noexcept nogil:
    cdef char kind = r.at[0]
    cdef int64_t size
    r.at += 1
    if kind == c"$":
        size = parse_header_number(r)
        if size < 0:
            lua.pushboolean(L, False)
            return
        lua.pushlstring(L, r.at, size)
        r.at += size + 2
    elif kind == c":":
        lua.pushnumber(L, <double>parse_header_number(r))
    elif kind == c"+":
        push_line(L, r)
        wrap_in_table(L, b"ok")
    elif kind == c"-":
        push_error_line(L, r)
    elif kind == c"_":
        lua.pushnil(L)
        r.at += 2
    elif kind == c"#":
        lua.pushboolean(L, r.at[0] == c"t")
        r.at += 3
    elif kind == c",":
        lua.pushnumber(L, strtod(r.at, NULL))
        r.at = <const char*>memchr(r.at, c"\r", r.end - r.at) + 2
        wrap_in_table(L, b"double")
    elif kind == c"(":
        push_line(L, r)
        wrap_in_table(L, b"big_number")
    elif kind == c"=":
        size = parse_header_number(r)
        lua.createtable(L, 0, 2)
        lua.pushlstring(L, r.at, 3)
        lua.setfield(L, -2, b"format")
        lua.pushlstring(L, r.at + 4, size - 4)
        lua.setfield(L, -2, b"string")
        r.at += size + 2
        wrap_in_table(L, b"verbatim_string")
    else:
        push_collection(L, r, kind)


cdef void push_reply(State* L, const char* reply, size_t size) noexcept nogil:
    """Pushes the value of one complete RESP2 or RESP3 reply."""
    cdef ReplyReader r
    r.at = reply
    r.end = reply + size
    push_next_reply(L, &r)


# -------------------------------------------------------------------------------------------------------- to replies

cdef void push_reply_names(State* L) noexcept nogil:
    lua.pushstring(L, b"err")
    lua.pushstring(L, b"ok")
    lua.pushstring(L, b"double")
    lua.pushstring(L, b"big_number")
    lua.pushstring(L, b"verbatim_string")
    lua.pushstring(L, b"map")
    lua.pushstring(L, b"set")
    lua.pushstring(L, b"string")


cdef inline int push_field(State* L, int name) noexcept nogil:
    """Push the field `name` of the table on top of the stack. Returns the field's type."""
    lua.pushvalue(L, LUA_UPVALUES - name)
    lua.rawget(L, -2)
    return lua.type(L, -1)


cdef int64_t truncate_to_integer(double value) noexcept nogil:
    """Truncate a number to an integer. NaN and values out of range give INT64_MIN, as in Redis on x86-64."""
    if isnan(value) or value >= 9_223_372_036_854_775_808.0 or value < -9_223_372_036_854_775_808.0:
        return INT64_MIN
    return <int64_t>value


cdef void reply_line(State* L, Call* c, const char* sign) noexcept nogil:
    """Reply with the string on top of the stack, up to its first zero byte. Line breaks become spaces."""
    cdef size_t size, i, begin
    cdef const char* text = lua.tolstring(L, -1, &size)
    size = strlen(text)
    begin = c.reply.size + 1
    if not (c.reply.push(sign[0]) and c.reply.append(text, size) and append_literal(c.reply, b"\r\n")):
        c.out_of_memory = True
        return
    for i in range(begin, begin + size):
        if c.reply.data[i] == c"\r" or c.reply.data[i] == c"\n":
            c.reply.data[i] = c" "


cdef void reply_lua_error(State* L, Call* c) noexcept nogil:
    cdef size_t size
    cdef const char* text = lua.tolstring(L, -1, &size)
    while size and (text[size - 1] == c"\r" or text[size - 1] == c"\n"):
        size -= 1
    c.out_of_memory = c.out_of_memory or not emit_error(c.reply, text, size)


cdef bint reply_verbatim(State* L, Call* c) noexcept nogil:
    """Reply with the table on top of the stack as a verbatim string. Returns False if it lacks `format` or `string`."""
    cdef const char* text
    cdef const char* format
    cdef size_t size
    cdef char head[64]
    lua.pushstring(L, b"format")
    lua.rawget(L, -2)
    format = lua.tolstring(L, -1, NULL) if lua.type(L, -1) == LUA_STRING else NULL
    pop(L, 1)                   # the table keeps the string alive
    if format == NULL or push_field(L, NAME_STRING) != LUA_STRING:
        pop(L, 1 if format != NULL else 0)
        return False
    text = lua.tolstring(L, -1, &size)
    if c.protocol != 3:
        c.out_of_memory = c.out_of_memory or not emit_bulk(c.reply, text, size)
    else:
        # the size includes the three-letter format and the colon
        snprintf(head, sizeof(head), b"=%zu\r\n%-3.3s:", size + 4, format)
        c.out_of_memory = c.out_of_memory or not (
            emit_raw(c.reply, head, strlen(head)) and emit_raw(c.reply, text, size) and append_literal(c.reply, b"\r\n"))
    pop(L, 1)
    return True


cdef void count_moved_bytes(State* L, Call* c, size_t begin) noexcept nogil:
    """Count the bytes from `begin` on as work towards the time limit.

    Inserting a header in front of the elements moves all of them, once for each level of nesting.
    """
    count_work(L, interpreter_of(L), <uint32_t>((c.reply.size - begin) >> 10))


cdef void reply_pairs(State* L, Call* c, int protocol, int depth, bint values) noexcept nogil:
    """Reply with the table on top of the stack: as a map if `values` is set, and otherwise as the set of its keys."""
    cdef size_t begin = c.reply.size
    cdef uint64_t count = 0
    lua.pushnil(L)
    while lua.next(L, -2):
        if c.out_of_memory:
            pop(L, 2)
            return
        if values:
            lua.pushvalue(L, -2)
            reply_value(L, c, protocol, depth)
            reply_value(L, c, protocol, depth)
        else:
            pop(L, 1)
            lua.pushvalue(L, -1)
            reply_value(L, c, protocol, depth)
        count += 1
    count_moved_bytes(L, c, begin)
    if values:
        insert_map_header(c, begin, count)
        return
    insert_array_header(c, begin, count)
    if c.protocol == 3 and not c.out_of_memory:
        c.reply.data[begin] = c"~"


cdef bint reply_typed_table(State* L, Call* c, int protocol, int depth) noexcept nogil:
    """Reply according to the field that marks the type of the table on top. False if it is a plain array."""
    if push_field(L, NAME_ERR) == LUA_STRING:
        reply_lua_error(L, c)
        pop(L, 1)
        return True
    pop(L, 1)
    if push_field(L, NAME_OK) == LUA_STRING:
        reply_line(L, c, b"+")
        pop(L, 1)
        return True
    pop(L, 1)
    if push_field(L, NAME_DOUBLE) == LUA_NUMBER:
        reply_float(c, lua.tonumber(L, -1))
        pop(L, 1)
        return True
    pop(L, 1)
    if push_field(L, NAME_BIG_NUMBER) == LUA_STRING:
        if c.protocol == 3:
            reply_line(L, c, b"(")
        else:
            reply_big_number_as_bulk(L, c)
        pop(L, 1)
        return True
    pop(L, 1)
    if push_field(L, NAME_VERBATIM) == LUA_TABLE and reply_verbatim(L, c):
        pop(L, 1)
        return True
    pop(L, 1)
    if push_field(L, NAME_MAP) == LUA_TABLE:
        reply_pairs(L, c, protocol, depth, True)
        pop(L, 1)
        return True
    pop(L, 1)
    if push_field(L, NAME_SET) == LUA_TABLE:
        reply_pairs(L, c, protocol, depth, False)
        pop(L, 1)
        return True
    pop(L, 1)
    return False


cdef void reply_big_number_as_bulk(State* L, Call* c) noexcept nogil:
    cdef size_t size, i, begin
    cdef const char* text = lua.tolstring(L, -1, &size)
    if not emit_bulk(c.reply, text, size):
        c.out_of_memory = True
        return
    begin = c.reply.size - size - 2
    for i in range(begin, begin + size):
        if c.reply.data[i] == c"\r" or c.reply.data[i] == c"\n":
            c.reply.data[i] = c" "


cdef void reply_elements(State* L, Call* c, int protocol, int depth) noexcept nogil:
    """Reply with the elements of the table on top, up to the first nil."""
    cdef size_t expected = lua.objlen(L, -1), begin = c.reply.size, body
    cdef size_t count = 0
    reply_array(c, expected)
    body = c.reply.size
    while not c.out_of_memory:
        lua.rawgeti(L, -1, <int>(count + 1))
        if lua.type(L, -1) == LUA_NIL:
            pop(L, 1)
            break
        reply_value(L, c, protocol, depth)
        count += 1
    if count != expected and not c.out_of_memory:
        count_moved_bytes(L, c, begin)
        c.reply.remove(begin, body - begin)
        insert_array_header(c, begin, count)


cdef void reply_value(State* L, Call* c, int protocol, int depth) noexcept nogil:
    """Replies with the value on top of the stack, and pops it. `protocol` is the version that the script chose with
    `redis.setresp`.
    """
    cdef int type = lua.type(L, -1)
    cdef const char* text
    cdef size_t size
    if type == LUA_STRING:
        text = lua.tolstring(L, -1, &size)
        c.out_of_memory = c.out_of_memory or not emit_bulk(c.reply, text, size)
    elif type == LUA_NUMBER:
        reply_integer(c, truncate_to_integer(lua.tonumber(L, -1)))
    elif type == LUA_BOOLEAN:
        if protocol == 3:
            reply_boolean(c, lua.toboolean(L, -1))
        elif lua.toboolean(L, -1):
            reply_integer(c, 1)
        else:
            reply_nil(c)
    elif type != LUA_TABLE:
        reply_nil(c)
    elif depth >= MAX_REPLY_DEPTH or not lua.checkstack(L, 4):
        c.out_of_memory = (
            c.out_of_memory
            or not emit_error(c.reply, b"ERR reached lua stack limit", strlen(b"ERR reached lua stack limit")))
    else:
        count_work(L, interpreter_of(L), 1)     # a table may be returned any number of times, even inside itself
        if not reply_typed_table(L, c, protocol, depth + 1):
            reply_elements(L, c, protocol, depth + 1)
    c.out_of_memory = c.out_of_memory or c.reply.size > MAX_REPLY_BYTES
    pop(L, 1)
