"""Implements CLIENT PAUSE and UNPAUSE, and resumes clients when a pause ends."""

from libc.stdint cimport int64_t, uint32_t
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._net.compiled cimport emit_simple, resp_parse_integer
from tenure._redis.compiled cimport FLAG_READ
from tenure._redis.connections.state.compiled cimport (
    SESSION_AUTH, SESSION_CLIENT, SESSION_EXEC, SESSION_HELLO, SESSION_QUEUE, SESSION_QUIT, is_keyword, put_arity_error,
    put_error_reply,
)

cdef enum:
    MAX_PAUSE_MS = 1_000_000_000       # eleven days


cdef bint pause(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef int64_t milliseconds = 0, until_ns
    cdef bint writes = count == 4 and is_keyword(&arguments[3], b"write")
    if count > 4:
        return put_arity_error(&c.output, b"client", arguments[1].bytes, arguments[1].size)
    if count == 4 and not writes and not is_keyword(&arguments[3], b"all"):
        return put_error_reply(&c.output, b"ERR CLIENT PAUSE mode must be WRITE or ALL")
    if not resp_parse_integer(arguments[2].bytes, arguments[2].size, &milliseconds) or milliseconds > MAX_PAUSE_MS:
        return put_error_reply(&c.output, b"ERR timeout is not an integer or out of range")
    if milliseconds < 0:
        return put_error_reply(&c.output, b"ERR timeout is negative")
    until_ns = clock_monotonic_ns() + milliseconds * 1_000_000
    # relaxed, here and below: nothing else depends on them, and a concurrent command may or may not wait
    s.front.shared.pauses_reads.store(not writes, memory_order_relaxed)
    s.front.shared.paused_until_ns.store(until_ns, memory_order_relaxed)
    return emit_simple(&c.output, b"OK")


cdef bint unpause(ClientSide* s, Client* c) noexcept nogil:
    s.front.shared.paused_until_ns.store(0, memory_order_relaxed)
    return emit_simple(&c.output, b"OK")


cdef bint is_paused(ClientSide* s, Client* c, const Command* command) noexcept nogil:
    """CLIENT and authentication are never paused, so that an operator can end a pause."""
    if s.front.shared.paused_until_ns.load(memory_order_relaxed) <= s.pass_ns or command.session == SESSION_CLIENT or (
            command.session == SESSION_AUTH or command.session == SESSION_HELLO or command.session == SESSION_QUIT):
        return False
    if not s.front.shared.pauses_reads.load(memory_order_relaxed) and command.session != SESSION_QUEUE and (
            command.flags & FLAG_READ
            or (command.run == NULL and not (command.session == SESSION_EXEC and c.transaction.has_writes))):
        return False
    c.paused = s.has_paused_clients = True
    return True


cdef void resume_clients(ClientSide* s) noexcept nogil:
    cdef Client* c
    cdef size_t i
    s.has_paused_clients = s.front.shared.paused_until_ns.load(memory_order_relaxed) > s.pass_ns
    for i in range(s.clients.size):
        c = s.clients.data[i]
        if c != NULL and c.paused and (c.election_deadline_ns or not s.has_paused_clients):
            c.paused = False
            if not c.ready:
                c.ready = s.ready_clients.push(c)           # cannot fail: capacity is reserved for every client
