"""Begins and cancels a client's tagged waits, and pushes their replies."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.blob cimport Blob, blob_release
from tenure._core.literals cimport append_literal
from tenure._net.compiled cimport emit_integer, emit_simple, resp_integer
from tenure._redis.compiled cimport FLAG_FAST, FLAG_NO_MULTI, FLAG_NO_SCRIPT, GROUP_SERVER, command_of, declare_session
from tenure._redis.connections.state.compiled cimport (
    OP_IS_POLL, OP_IS_WRITE, SESSION_CANCEL, SESSION_POLL, SESSION_QUEUE, Op, OpKind, count_abandoned, error, keeps_up,
    pushed, text_key,
)
from tenure._store.tree.compiled cimport key_compare
from tenure._store.views.compiled cimport WHOLE

cdef enum:
    BEAT_NS = 500_000_000
    MAX_TAKE_BYTES = 4096
    FIRST_PREFIX = 5            # the index of the first prefix in TENURE.POLL's arguments


cdef Op* tagged_new(ClientSide* s, Client* c, OpKind kind, const Command* command, int64_t tag) noexcept nogil:
    cdef Op* op = op_alone(s, c, kind, command) if c.tagged.reserve(c.tagged.size + 1) else NULL
    if op != NULL:
        op.tag = tag
        s.tagged_count += 1
        c.tagged.push(op)
    return op


cdef void cancel(Op* op) noexcept nogil:
    if not op.answered and not count_abandoned(&op.abandoned):
        op_abandon(op)


cdef bint queue(ClientSide* s, Client* c, int64_t tag, Key request) noexcept nogil:
    """TENURE.QUEUE: send the leader a TENURE.TAKE, which leaders of earlier releases also know."""
    cdef Key words[2]
    cdef const Command* take
    cdef Blob* payload
    cdef Op* op
    if request.size > MAX_TAKE_BYTES:
        return error(&c.output, b"ERR not a request that clients may make")
    words[0] = text_key(b"tenure.take")
    words[1] = request
    take = command_of(words, 2)
    payload = request_of(c, take, c.database, words, 2)
    op = tagged_new(s, c, OP_IS_WRITE, take, tag) if payload != NULL else NULL
    if op == NULL:
        blob_release(payload)
        return False
    op.blocks = True
    op_write(op, payload, 0)
    return emit_simple(&c.output, b"OK")


cdef bint are_prefixes(const Key* prefixes, uint32_t count) noexcept nogil:
    cdef uint32_t i
    for i in range(count):
        if prefixes[i].size > MAX_PREFIX_BYTES:
            return False
        if i and key_compare(prefixes[i - 1], prefixes[i]) >= 0:
            return False
        if i and prefixes[i - 1].size < prefixes[i].size and memcmp(
                prefixes[i - 1].bytes, prefixes[i].bytes, prefixes[i - 1].size) == 0:
            return False
    return count <= MAX_PREFIXES


cdef bint poll(ClientSide* s, Client* c, const Command* command, int64_t tag, const Key* words, uint32_t count) noexcept nogil:
    cdef int64_t numbers[3]     # version, number, milliseconds
    cdef size_t i
    cdef Op* op
    for i in range(3):
        if not resp_integer(words[2 + i].bytes, words[2 + i].size, &numbers[i]) or numbers[i] < 0:
            return error(&c.output, b"ERR value is not an integer or out of range")
    if c.database != 0 or not are_prefixes(words + FIRST_PREFIX, count - FIRST_PREFIX):
        return error(&c.output, b"ERR a poll needs database 0, and up to 1024 distinct prefixes of up to 256 bytes, in order")
    for i in range(c.tagged.size):
        if c.tagged.data[i].kind == OP_IS_POLL:
            cancel(c.tagged.data[i])
    op = tagged_new(s, c, OP_IS_POLL, command, tag)
    if op == NULL:
        return False
    op.version = <uint64_t>numbers[0]
    op.change = <uint64_t>min(numbers[1], <int64_t>WHOLE)
    op.deadline_ns = min(numbers[2], <int64_t>MAX_POLL_MS) * 1_000_000
    op_read(op, words + FIRST_PREFIX, count - FIRST_PREFIX)
    c.has_tagged_answers = c.has_tagged_answers or op.answered
    return emit_simple(&c.output, b"OK")


cdef bint tagged_execute(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef int64_t tag = 0
    cdef size_t i
    if c.protocol != 3:
        return error(&c.output, b"ERR this command needs RESP3: send HELLO 3 first")
    if not resp_integer(arguments[1].bytes, arguments[1].size, &tag) or tag <= 0:
        return error(&c.output, b"ERR the tag must be a positive integer")
    if command.session == SESSION_CANCEL:
        for i in range(c.tagged.size):
            if c.tagged.data[i].tag == tag:
                cancel(c.tagged.data[i])
        return emit_simple(&c.output, b"OK")
    # Waits may use only half of `max_ops_bytes`: a client at that limit is not read, so it could not cancel them.
    if c.tagged.size >= s.front.config.max_ops or c.held_bytes >= s.front.config.max_ops_bytes // 2:
        return error(&c.output, b"TRYAGAIN this connection has too many pending waits: the command was not executed")
    if command.session == SESSION_QUEUE:
        return queue(s, c, tag, arguments[2])
    return poll(s, c, command, tag, arguments, count)


cdef bint tagged_drain(ClientSide* s, Client* c) noexcept nogil:
    cdef size_t i, kept = 0
    cdef bint enough = True
    cdef Op* op
    for i in range(c.tagged.size):
        op = c.tagged.data[i]
        if not op.answered:
            c.tagged.data[kept] = op
            kept += 1
            continue
        enough = enough and append_literal(&c.output, b">2\r\n") and emit_integer(&c.output, op.tag) and append_reply(
            op, &c.output, 3)
        c.held_bytes -= op.held_bytes
        s.tagged_count -= 1
        op.client = NULL
        op_release(op, True)
    c.tagged.size = kept
    c.has_tagged_answers = False
    return enough


cdef void tagged_forget(ClientSide* s, Client* c) noexcept nogil:
    cdef size_t i
    cdef Op* op
    for i in range(c.tagged.size):
        op = c.tagged.data[i]
        op.client = NULL
        if op.answered:
            op_release(op, True)
        else:
            cancel(op)
    s.tagged_count -= c.tagged.size
    c.tagged.release()


cdef void tagged_beat(ClientSide* s) noexcept nogil:
    cdef size_t i
    cdef Client* c
    s.beat_ns = s.pass_ns + BEAT_NS
    if not s.front.orders.knows_leader.load(memory_order_relaxed):      # relaxed: an extra or missed heartbeat is harmless
        return
    for i in range(s.clients.size):
        c = s.clients.data[i]
        if c != NULL and c.tagged.size and not c.closing:
            pushed(s, c, keeps_up(c) and append_literal(&c.output, b">2\r\n:0\r\n_\r\n"))


declare_session(
    b"tenure.cancel", SESSION_CANCEL, 2, FLAG_FAST | FLAG_NO_SCRIPT | FLAG_NO_MULTI, GROUP_SERVER, b"7.0.0",
    b"Ends a tagged wait, for tenure's own clients.")
declare_session(
    b"tenure.poll", SESSION_POLL, -6, FLAG_NO_SCRIPT | FLAG_NO_MULTI, GROUP_SERVER, b"7.0.0",
    b"Waits for changes of keys without blocking the connection, for tenure's own clients.")
declare_session(
    b"tenure.queue", SESSION_QUEUE, 3, FLAG_NO_SCRIPT | FLAG_NO_MULTI, GROUP_SERVER, b"7.0.0",
    b"Waits for a lock without blocking the connection, for tenure's own clients.")
