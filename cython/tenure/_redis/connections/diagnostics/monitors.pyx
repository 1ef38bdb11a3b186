"""MONITOR: formats the commands of this member's clients and sends them to monitoring clients."""

from libc.stdint cimport uint32_t
from libc.stdio cimport snprintf
from libc.string cimport memset, strlen

from tenure._core.compiled cimport clock_wall_ms
from tenure._core.literals cimport append_literal
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_raw, emit_simple
from tenure._redis.compiled cimport FLAG_ADMIN, Command, lookup_command
from tenure._redis.connections.diagnostics.monitor_lines cimport monitors_append, monitors_join, monitors_leave, monitors_read
from tenure._redis.connections.state.compiled cimport SESSION_AUTH, SESSION_CONFIG, SESSION_HELLO

cdef enum:
    MAX_MONITOR_OUTPUT_BYTES = 1 << 20  # a client with this much unread output gets no more lines


cdef bint monitor(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    if not c.monitoring:
        c.monitoring = True
        c.monitor_position = monitors_join(s.front.monitors)
        s.monitors_count += 1
    return emit_simple(&c.output, b"OK")


cdef void stop_monitoring(ClientSide* s, Client* c) noexcept nogil:
    if c.monitoring:
        c.monitoring = False
        s.monitors_count -= 1
        monitors_leave(s.front.monitors)


cdef bint put_quoted(Vec[char]* out, Key argument) noexcept nogil:
    """Append an argument, quoted and escaped as redis-cli shows bytes."""
    cdef char text[8]
    cdef char one
    cdef uint32_t i
    cdef bint enough = out.reserve(out.size + argument.size + 3) and append_literal(out, b" \"")
    for i in range(argument.size):
        one = argument.bytes[i]
        if one == c"\"" or one == c"\\":
            snprintf(text, sizeof(text), b"\\%c", one)
        elif one == c"\n":
            snprintf(text, sizeof(text), b"\\n")
        elif one == c"\r":
            snprintf(text, sizeof(text), b"\\r")
        elif one == c"\t":
            snprintf(text, sizeof(text), b"\\t")
        elif c" " <= one <= c"~":
            enough = enough and emit_raw(out, &argument.bytes[i], 1)
            continue
        else:
            snprintf(text, sizeof(text), b"\\x%02x", <int><unsigned char>one)
        enough = enough and emit_raw(out, text, strlen(text))
    return enough and append_literal(out, b"\"")


cdef void feed_monitors(ClientSide* s, const Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """As in Redis, administrative commands and passwords are not shown."""
    cdef const Command* command = lookup_command(arguments, count)
    cdef Vec[char] line
    cdef char head[128]
    cdef bint enough
    cdef uint32_t i
    if command == NULL or command.flags & FLAG_ADMIN or command.session == SESSION_CONFIG or (
            command.session == SESSION_AUTH) or (command.session == SESSION_HELLO and count > 2):
        return
    memset(&line, 0, sizeof(line))
    snprintf(
        head, sizeof(head), b"+%lld.%03lld000 [%u %s]", <long long>(clock_wall_ms() // 1000),
        <long long>(clock_wall_ms() % 1000), c.database, c.address)
    enough = emit_raw(&line, head, strlen(head))
    for i in range(count):
        enough = enough and put_quoted(&line, arguments[i])
    if enough and append_literal(&line, b"\r\n"):
        monitors_append(s.front.monitors, line.data, line.size)
    line.release()


cdef bint flush_monitor(ClientSide* s, Client* c) noexcept nogil:
    return (
        c.output.size - c.output_head > MAX_MONITOR_OUTPUT_BYTES
        or monitors_read(s.front.monitors, &c.monitor_position, &c.output))
