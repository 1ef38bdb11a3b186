"""The functions that wrap each Lua script: they pass its arguments, and turn its result or error into a reply."""

from libc.stdint cimport uint32_t
from libc.stdio cimport snprintf
from libc.string cimport strlen

from tenure._core.literals cimport append_literal
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_error
from tenure._redis.compiled cimport Call


cdef void push_arguments(State* L, Call* c, uint32_t begin, uint32_t end) noexcept nogil:
    cdef uint32_t i
    lua.createtable(L, <int>(end - begin), 0)
    for i in range(begin, end):
        lua.pushlstring(L, c.arguments[i].bytes, c.arguments[i].size)
        lua.rawseti(L, -2, <int>(i - begin) + 1)


cdef int begin_script(State* L) noexcept nogil:
    """Returns the arguments for `xpcall`: the script's function, `keep_error`, and the function's own arguments.
    Upvalues: `keep_error`, "KEYS", "ARGV".
    """
    cdef Interpreter* i = interpreter_of(L)
    cdef Call* c = i.call
    cdef uint32_t end = i.first_key + i.keys_count
    if i.function_name.size == 0:
        lua.rawgeti(L, LUA_REGISTRY, i.globals_table_reference)
        lua.pushvalue(L, LUA_UPVALUES - 2)
        push_arguments(L, c, i.first_key, end)
        lua.rawset(L, 1)
        lua.pushvalue(L, LUA_UPVALUES - 3)
        push_arguments(L, c, end, c.count)
        lua.rawset(L, 1)
        i.has_keys = True
        lua.rawgeti(L, LUA_REGISTRY, i.function_reference)
        lua.pushvalue(L, LUA_UPVALUES - 1)
        return 2
    if i.has_keys:
        lua.rawgeti(L, LUA_REGISTRY, i.globals_table_reference)
        lua.pushnil(L)
        lua.setfield(L, 1, b"KEYS")
        lua.pushnil(L)
        lua.setfield(L, 1, b"ARGV")
        i.has_keys = False
    lua.rawgeti(L, LUA_REGISTRY, i.function_reference)
    lua.pushlstring(L, i.function_name.bytes, i.function_name.size)
    lua.rawget(L, -2)
    lua.pushvalue(L, LUA_UPVALUES - 1)
    push_arguments(L, c, i.first_key, end)
    push_arguments(L, c, end, c.count)
    return 4


# -------------------------------------------------------------------------------------------------------------- errors

cdef void put_error_text(Vec[char]* into, const char* bytes, size_t size) noexcept nogil:
    """Append to an error text. If memory runs out, the bytes are left out."""
    into.append(bytes, size)


cdef void put_raised_error(State* L, Interpreter* i) noexcept nogil:
    """Append the text of the error value on top of the stack to `i.text`."""
    cdef int type = lua.type(L, -1)
    cdef const char* text
    cdef size_t size
    if type == LUA_TABLE:
        lua.pushstring(L, b"err")
        lua.rawget(L, -2)
        if lua.type(L, -1) == LUA_STRING or lua.type(L, -1) == LUA_NUMBER:
            text = lua.tolstring(L, -1, &size)
            put_error_text(&i.text, text, size)
        else:
            append_literal(&i.text, b"ERR a table was raised that has no text in `err`")
        pop(L, 1)
        return
    append_literal(&i.text, b"ERR ")
    if type == LUA_STRING or type == LUA_NUMBER:
        text = lua.tolstring(L, -1, &size)
        put_error_text(&i.text, text, size)
    elif type == LUA_BOOLEAN:
        text = b"true" if lua.toboolean(L, -1) else b"false"
        put_error_text(&i.text, text, strlen(text))
    else:
        text = b"nil" if type == LUA_NIL else b"a value that is no text"
        put_error_text(&i.text, text, strlen(text))


cdef void put_location(State* L, Interpreter* i) noexcept nogil:
    """Record the location of the function that raised the error, or of its caller if that is not written in Lua."""
    cdef DebugInfo debug
    cdef int level = 1
    cdef char line[32]
    append_literal(&i.text, b" script: ")
    put_error_text(&i.text, i.name.data, i.name.size)
    while lua.getstack(L, level, &debug):
        lua.getinfo(L, b"Sl", &debug)
        if debug.source[0] == c"@":
            append_literal(&i.text, b", on ")
            put_error_text(&i.text, debug.source, strlen(debug.source))
            snprintf(line, sizeof(line), b":%d.", debug.line)
            put_error_text(&i.text, line, strlen(line))
            return
        level += 1


cdef int keep_error(State* L) noexcept nogil:
    """The error handler: records an error's text and location for the reply."""
    cdef Interpreter* i = interpreter_of(L)
    i.text.clear()
    put_raised_error(L, i)
    while i.text.size and (i.text.data[i.text.size - 1] == c"\n" or i.text.data[i.text.size - 1] == c"\r"):
        i.text.size -= 1
    put_location(L, i)
    i.failed = True
    return 1


cdef int end_script(State* L) noexcept nogil:
    """Takes the script's success flag and result, and replies. Upvalues: those of `push_reply_names`."""
    cdef Interpreter* i = interpreter_of(L)
    cdef const char* text
    cdef size_t size
    if i.outcome != OUTCOME_RUNNING:
        return 0
    lua.settop(L, 2)
    if lua.toboolean(L, 1):
        reply_value(L, i.call, i.inner_call.protocol, 0)
        return 0
    if not i.failed:            # Lua calls no error handler when it is out of memory
        i.text.clear()
        append_literal(&i.text, b"ERR Error running script ")
        put_error_text(&i.text, i.name.data, i.name.size)
        append_literal(&i.text, b", ")
        text = lua.tolstring(L, 2, &size)
        if text != NULL:
            put_error_text(&i.text, text, size)
    i.call.out_of_memory = i.call.out_of_memory or not emit_error(i.call.reply, i.text.data, i.text.size)
    return 0
