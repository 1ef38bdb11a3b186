"""Records slow commands and implements SLOWLOG."""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memset, strlen

from tenure._core.compiled cimport clock_wall_ms
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_array, emit_bulk, emit_integer, emit_simple, resp_parse_integer
from tenure._redis.connections.diagnostics.slow_commands cimport (
    slow_commands_add, slow_commands_clear, slow_commands_count, slow_commands_reply,
)
from tenure._redis.connections.state.compiled cimport is_keyword, put_arity_error, put_error_reply, reply_unknown_subcommand

cdef enum:
    SLOWLOG_MAX_ARGUMENTS = 32
    SLOWLOG_MAX_ARGUMENT_BYTES = 128
    SLOWLOG_DEFAULT_COUNT = 10


cdef void record_slow_command(
        ClientSide* s, const Client* c, const Key* arguments, uint32_t count, int64_t took_ns) noexcept nogil:
    cdef uint32_t shown = min(count, <uint32_t>SLOWLOG_MAX_ARGUMENTS), i
    cdef Vec[char] entry
    cdef bint enough
    memset(&entry, 0, sizeof(entry))
    enough = (
        emit_integer(&entry, clock_wall_ms() // 1000) and emit_integer(&entry, took_ns // 1000)
        and emit_array(&entry, shown))
    for i in range(shown):
        enough = enough and emit_bulk(&entry, arguments[i].bytes, min(arguments[i].size, <uint32_t>SLOWLOG_MAX_ARGUMENT_BYTES))
    if enough and emit_bulk(&entry, c.address, strlen(c.address)) and emit_bulk(&entry, c.name, c.name_size):
        slow_commands_add(s.front.slow_log, entry.data, entry.size)
    entry.release()


cdef bint slowlog(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef const Key* what = &arguments[1]
    cdef int64_t most = SLOWLOG_DEFAULT_COUNT
    if is_keyword(what, b"get") and count <= 3:
        if count == 3 and (not resp_parse_integer(arguments[2].bytes, arguments[2].size, &most) or most < -1):
            return put_error_reply(&c.output, b"ERR count should be greater than or equal to -1")
        return slow_commands_reply(s.front.slow_log, <size_t>most, &c.output)
    if is_keyword(what, b"len") and count == 2:
        return emit_integer(&c.output, slow_commands_count(s.front.slow_log))
    if is_keyword(what, b"reset") and count == 2:
        slow_commands_clear(s.front.slow_log)
        return emit_simple(&c.output, b"OK")
    if is_keyword(what, b"get") or is_keyword(what, b"len") or is_keyword(what, b"reset"):
        return put_arity_error(&c.output, b"slowlog", what.bytes, what.size)
    return reply_unknown_subcommand(&c.output, b"slowlog", what)
