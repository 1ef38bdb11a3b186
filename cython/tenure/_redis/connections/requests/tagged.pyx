"""Begins and cancels a client's tagged waits, and pushes their replies."""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memcmp
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.blob cimport Blob, blob_release
from tenure._core.literals cimport append_literal
from tenure._net.compiled cimport emit_integer, emit_simple, resp_parse_integer
from tenure._redis.compiled cimport FLAG_FAST, FLAG_NO_MULTI, FLAG_NO_SCRIPT, GROUP_SERVER, declare_session, lookup_command
from tenure._redis.connections.state.compiled cimport (
    OP_KIND_POLL, OP_KIND_WRITE, SESSION_CANCEL, SESSION_POLL, SESSION_QUEUE, Op, OpKind, count_abandoned, finish_push,
    is_keeping_up, put_error_reply, text_key,
)
from tenure._store.tree.compiled cimport key_compare
from tenure._store.views.compiled cimport ALL_CHANGES

cdef enum:
    TAGGED_HEARTBEAT_INTERVAL_NS = 500_000_000
    MAX_LOCK_REQUEST_BYTES = 20 << 10   # a lock's name and note, and an ephemeral key's value of up to 16 KiB
    FIRST_PREFIX_INDEX = 5      # the index of the first prefix in TENURE.POLL's arguments


cdef Op* tagged_op_new(ClientSide* s, Client* c, OpKind kind, const Command* command, int64_t tag) noexcept nogil:
    cdef Op* op = op_allocate(s, c, kind, command) if c.tagged_ops.reserve(c.tagged_ops.size + 1) else NULL
    if op != NULL:
        op.tag = tag
        s.tagged_count += 1
        c.tagged_ops.push(op)
    return op


cdef void cancel_tagged_op(Op* op) noexcept nogil:
    if not op.is_answered and not count_abandoned(&op.abandoned):
        op_abandon(op)


cdef bint tenure_queue(ClientSide* s, Client* c, int64_t tag, Key request) noexcept nogil:
    """TENURE.QUEUE: send the leader a TENURE.TAKE, which leaders of earlier releases also know."""
    cdef Key words[2]
    cdef const Command* take
    cdef Blob* payload
    cdef Op* op
    if request.size > MAX_LOCK_REQUEST_BYTES:
        return put_error_reply(&c.output, b"ERR not a request that clients may make")
    words[0] = text_key(b"tenure.take")
    words[1] = request
    take = lookup_command(words, 2)
    payload = request_new_with_user(c, take, c.database, words, 2)
    op = tagged_op_new(s, c, OP_KIND_WRITE, take, tag) if payload != NULL else NULL
    if op == NULL:
        blob_release(payload)
        return False
    op.is_blocking = True
    op_submit_write(op, payload, 0)
    return emit_simple(&c.output, b"OK")


cdef bint are_valid_prefixes(const Key* prefixes, uint32_t count) noexcept nogil:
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


cdef bint tenure_poll(
        ClientSide* s, Client* c, const Command* command, int64_t tag, const Key* words, uint32_t count) noexcept nogil:
    cdef int64_t numbers[3]     # version, number, milliseconds
    cdef size_t i
    cdef Op* op
    for i in range(3):
        if not resp_parse_integer(words[2 + i].bytes, words[2 + i].size, &numbers[i]) or numbers[i] < 0:
            return put_error_reply(&c.output, b"ERR value is not an integer or out of range")
    if c.database != 0 or not are_valid_prefixes(words + FIRST_PREFIX_INDEX, count - FIRST_PREFIX_INDEX):
        return put_error_reply(
            &c.output, b"ERR a poll needs database 0, and up to 1024 distinct prefixes of up to 256 bytes, in order")
    for i in range(c.tagged_ops.size):
        if c.tagged_ops.data[i].kind == OP_KIND_POLL:
            cancel_tagged_op(c.tagged_ops.data[i])
    op = tagged_op_new(s, c, OP_KIND_POLL, command, tag)
    if op == NULL:
        return False
    op.version = <uint64_t>numbers[0]
    op.change_number = <uint64_t>min(numbers[1], <int64_t>ALL_CHANGES)
    op.deadline_ns = min(numbers[2], <int64_t>MAX_POLL_TIMEOUT_MS) * 1_000_000
    op_submit_read(op, words + FIRST_PREFIX_INDEX, count - FIRST_PREFIX_INDEX)
    c.has_tagged_answers = c.has_tagged_answers or op.is_answered
    return emit_simple(&c.output, b"OK")


cdef bint execute_tagged_command(
        ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef int64_t tag = 0
    cdef size_t i
    if c.protocol != 3:
        return put_error_reply(&c.output, b"ERR this command needs RESP3: send HELLO 3 first")
    if not resp_parse_integer(arguments[1].bytes, arguments[1].size, &tag) or tag <= 0:
        return put_error_reply(&c.output, b"ERR the tag must be a positive integer")
    if command.session == SESSION_CANCEL:
        for i in range(c.tagged_ops.size):
            if c.tagged_ops.data[i].tag == tag:
                cancel_tagged_op(c.tagged_ops.data[i])
        return emit_simple(&c.output, b"OK")
    # Waits may use only half of `max_ops_bytes`: a client at that limit is not read, so it could not cancel them.
    if c.tagged_ops.size >= s.front.config.max_ops or c.held_bytes >= s.front.config.max_ops_bytes // 2:
        return put_error_reply(&c.output, b"TRYAGAIN this connection has too many pending waits: the command was not executed")
    if command.session == SESSION_QUEUE:
        return tenure_queue(s, c, tag, arguments[2])
    return tenure_poll(s, c, command, tag, arguments, count)


cdef bint tagged_ops_drain(ClientSide* s, Client* c) noexcept nogil:
    cdef size_t i, kept = 0
    cdef bint enough = True
    cdef Op* op
    for i in range(c.tagged_ops.size):
        op = c.tagged_ops.data[i]
        if not op.is_answered:
            c.tagged_ops.data[kept] = op
            kept += 1
            continue
        enough = enough and append_literal(&c.output, b">2\r\n") and emit_integer(&c.output, op.tag) and append_reply(
            op, &c.output, 3)
        c.held_bytes -= op.held_bytes
        s.tagged_count -= 1
        op.client = NULL
        op_release(op, True)
    c.tagged_ops.size = kept
    c.has_tagged_answers = False
    return enough


cdef void tagged_ops_detach(ClientSide* s, Client* c) noexcept nogil:
    cdef size_t i
    cdef Op* op
    for i in range(c.tagged_ops.size):
        op = c.tagged_ops.data[i]
        op.client = NULL
        if op.is_answered:
            op_release(op, True)
        else:
            cancel_tagged_op(op)
    s.tagged_count -= c.tagged_ops.size
    c.tagged_ops.release()


cdef void send_tagged_heartbeats(ClientSide* s) noexcept nogil:
    cdef size_t i
    cdef Client* c
    s.heartbeat_due_ns = s.pass_ns + TAGGED_HEARTBEAT_INTERVAL_NS
    if not s.front.shared.knows_leader.load(memory_order_relaxed):      # relaxed: an extra or missed heartbeat is harmless
        return
    for i in range(s.clients.size):
        c = s.clients.data[i]
        if c != NULL and c.tagged_ops.size and not c.closing:
            finish_push(s, c, is_keeping_up(c) and append_literal(&c.output, b">2\r\n:0\r\n_\r\n"))


declare_session(
    b"tenure.cancel", SESSION_CANCEL, 2, FLAG_FAST | FLAG_NO_SCRIPT | FLAG_NO_MULTI, GROUP_SERVER, b"7.0.0",
    b"Ends a tagged wait, for tenure's own clients.")
declare_session(
    b"tenure.poll", SESSION_POLL, -6, FLAG_NO_SCRIPT | FLAG_NO_MULTI, GROUP_SERVER, b"7.0.0",
    b"Waits for changes of keys without blocking the connection, for tenure's own clients.")
declare_session(
    b"tenure.queue", SESSION_QUEUE, 3, FLAG_NO_SCRIPT | FLAG_NO_MULTI, GROUP_SERVER, b"7.0.0",
    b"Waits for a lock without blocking the connection, for tenure's own clients.")
