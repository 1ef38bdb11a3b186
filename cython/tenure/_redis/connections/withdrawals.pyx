"""Withdraws the writes that a client has given up on, if they are only waiting for other clients' leases.

Some libraries close their connection after a timeout, and send the command again on a new one. A write under a leased prefix
waits for up to half a second on a healthy store (_store/client_leases.pyx), so every copy would be executed.

A member cannot tell such a client from one that closes its connection without wanting a reply, as `nc` may. So it withdraws
writes only for the libraries that are known to wait for every reply, and only if the client has waited for a while. The leader
ignores the withdrawal unless the first of the writes is waiting for a lease (_store/held_writes.pyx).
"""

from libc.stdint cimport uint64_t

from tenure._core.blob cimport Blob, blob_begin, blob_finish, blob_release
from tenure._core.literals cimport c_string_starts_with
from tenure._core.vec cimport Vec
from tenure._redis.connections.requests.compiled cimport op_new, op_submit_write
from tenure._redis.connections.state.compiled cimport OP_KIND_WRITE, Client, ClientSide, Op
from tenure._store.compiled cimport LANGUAGE_WITHDRAWAL
from tenure._store.tree.compiled cimport put_varint, varint_bytes

cdef enum:
    MIN_PATIENCE_NS = 20_000_000
    MAX_READ_AHEAD_BYTES = 1 << 20


cdef bint may_give_up_on_writes(const Client* c) noexcept nogil:
    cdef const char* library = c.library[0]
    return c.op_count != 0 and c.ops_kind == OP_KIND_WRITE and not c.blocked and (
        c_string_starts_with(library, b"redis-py") or c_string_starts_with(library, b"valkey-py")
        or c_string_starts_with(library, b"go-redis"))


cdef bint should_read_ahead(const Client* c) noexcept nogil:
    """Whether to buffer commands that cannot begin yet, since the end of the connection would be hidden behind them."""
    return c.input.size - c.input_head < MAX_READ_AHEAD_BYTES and may_give_up_on_writes(c)


cdef uint64_t count_awaited_writes(const Client* c) noexcept nogil:
    """Count the writes that are with the leader. Returns 0 if the client has asked for no reply to one of them."""
    cdef const Op* op = c.first_op
    cdef uint64_t count = 0
    while op != NULL:
        if op.no_reply:
            return 0
        count += not op.is_answered
        op = op.next
    return count


cdef void withdraw_abandoned_writes(ClientSide* s, Client* c) noexcept nogil:
    """Call when the client has closed its connection. Without memory, the writes stay."""
    cdef uint64_t count = count_awaited_writes(c) if may_give_up_on_writes(c) else 0
    cdef Vec[char] out
    if count == 0 or s.pass_ns - c.last_command_ns < MIN_PATIENCE_NS:
        return
    cdef Blob* request = blob_begin(&out, 1 + varint_bytes(count))
    if request != NULL:
        out.put_byte(LANGUAGE_WITHDRAWAL)
        put_varint(&out, count)
        request = blob_finish(request, &out)
    cdef Op* op = op_new(s, c, OP_KIND_WRITE, c.last_command) if request != NULL else NULL
    if op == NULL:
        blob_release(request)
        return
    op.no_reply = True
    c.closing = True        # the commands that have not begun must not run without those before them
    op_submit_write(op, request, 0)
