"""Records slow commands and implements SLOWLOG."""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport memset, strlen

from tenure._core.compiled cimport clock_wall_ms
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_array, emit_bulk, emit_integer, emit_simple, resp_integer
from tenure._redis.connections.diagnostics.slow_commands cimport (
    slow_commands_clear, slow_commands_count, slow_commands_note, slow_commands_tell,
)
from tenure._redis.connections.state.compiled cimport error, is_word, unknown_subcommand, wrong_arity

cdef enum:
    SHOWN_ARGUMENTS = 32
    SHOWN_BYTES = 128
    USUAL_COUNT = 10


cdef void note_slow(ClientSide* s, const Client* c, const Key* arguments, uint32_t count, int64_t took_ns) noexcept nogil:
    cdef uint32_t shown = min(count, <uint32_t>SHOWN_ARGUMENTS), i
    cdef Vec[char] entry
    cdef bint enough
    memset(&entry, 0, sizeof(entry))
    enough = (
        emit_integer(&entry, clock_wall_ms() // 1000) and emit_integer(&entry, took_ns // 1000)
        and emit_array(&entry, shown))
    for i in range(shown):
        enough = enough and emit_bulk(&entry, arguments[i].bytes, min(arguments[i].size, <uint32_t>SHOWN_BYTES))
    if enough and emit_bulk(&entry, c.address, strlen(c.address)) and emit_bulk(&entry, c.name, c.name_size):
        slow_commands_note(s.front.slow, entry.data, entry.size)
    entry.release()


cdef bint slowlog(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef const Key* what = &arguments[1]
    cdef int64_t most = USUAL_COUNT
    if is_word(what, b"get") and count <= 3:
        if count == 3 and (not resp_integer(arguments[2].bytes, arguments[2].size, &most) or most < -1):
            return error(&c.output, b"ERR count should be greater than or equal to -1")
        return slow_commands_tell(s.front.slow, <size_t>most, &c.output)
    if is_word(what, b"len") and count == 2:
        return emit_integer(&c.output, slow_commands_count(s.front.slow))
    if is_word(what, b"reset") and count == 2:
        slow_commands_clear(s.front.slow)
        return emit_simple(&c.output, b"OK")
    if is_word(what, b"get") or is_word(what, b"len") or is_word(what, b"reset"):
        return wrong_arity(&c.output, b"slowlog", what.bytes, what.size)
    return unknown_subcommand(&c.output, b"slowlog", what)
