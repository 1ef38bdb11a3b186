"""Collects the commands between MULTI and EXEC, and the versions of watched keys, into one request.

Queued commands become the parts of one request. A command about the connection, such as SELECT or SUBSCRIBE, is *deferred*: the
request has a placeholder for it, and it runs on this member once the leader has executed the transaction. So it has no effect
if the transaction is discarded or aborted.

WATCH asks the leader for the versions of its keys. These are committed, so no later change can get the same version.
"""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memset, strcmp, strlen

from tenure._core.blob cimport Blob, blob_release
from tenure._core.vec cimport Vec
from tenure._host.state.compiled cimport OUTCOME_OK
from tenure._net.compiled cimport emit_array, emit_raw, emit_simple, resp_integer
from tenure._redis.commands.compiled cimport put_command_part, put_reply_part, transaction_new, watch_new
from tenure._redis.compiled cimport FLAG_NO_MULTI, FLAG_PUBSUB, FLAG_READ, FLAG_SESSION, row_in
from tenure._redis.connections.diagnostics.statistics cimport COUNT_CALLS, COUNT_FAILED, count_command, count_error
from tenure._redis.connections.pushes.compiled cimport (
    invalidate_cache, marked_request, may_cache, record_missed, replay_missed, track_leader_read,
)
from tenure._redis.connections.requests.compiled cimport (
    append_reply, is_forbidden, op_new, op_write, put_part_of, reply_in_turn, value_bytes_of,
)
from tenure._redis.connections.state.compiled cimport (
    OP_IS_WRITE, SESSION_AUTH, SESSION_CLIENT, SESSION_CONFIG, SESSION_DISCARD, SESSION_EXEC, SESSION_HELLO, SESSION_MULTI,
    SESSION_QUIT, SESSION_RESET, SESSION_SELECT, SESSION_UNWATCH, SESSION_WATCH, TRACKING_CACHING, TRACKING_NOLOOP, Op,
    Transaction, error, forget_parts, forget_watched, is_word, line_end, reply_end,
)
from tenure._redis.users.compiled cimport REFUSAL_BYTES
from tenure._store.tree.compiled cimport (
    NUMBER_BYTES, OWN_DATABASE, Reader, put_bytes, put_number, reader_of, take_bytes, take_number,
)

cdef enum:
    MAX_PARTS_BYTES = 64 << 20

cdef struct QueueReader:
    # Reads `Transaction.queued`.
    Reader r
    const Command* command
    Vec[Key] arguments          # empty if they were not kept


cdef bint is_collecting(const Client* c, const Command* command) noexcept nogil:
    cdef int32_t session = command.session
    return c.transaction.open and not (
        session == SESSION_EXEC or session == SESSION_DISCARD or session == SESSION_MULTI or session == SESSION_WATCH
        or session == SESSION_QUIT or session == SESSION_AUTH or session == SESSION_HELLO or session == SESSION_RESET)


cdef void break_transaction(Client* c) noexcept nogil:
    c.transaction.broken = c.transaction.open


cdef bint is_passed_on(const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    """Whether another thread or member answers the command, so that it cannot be deferred."""
    if command.session == SESSION_CLIENT:
        return is_word(&arguments[1], b"list") or is_word(&arguments[1], b"kill") or is_word(&arguments[1], b"unblock")
    return strcmp(command.name, b"acl|setuser") == 0 or strcmp(command.name, b"acl|deluser") == 0


cdef bint enqueue(ClientSide* s, Transaction* t, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef size_t needed = 2 * NUMBER_BYTES
    cdef uint32_t i
    for i in range(count):
        needed += arguments[i].size + NUMBER_BYTES
    if not t.queued.reserve(t.queued.size + needed):
        return False
    put_number(&t.queued, command - s.commands)
    put_number(&t.queued, count)
    for i in range(count):
        put_bytes(&t.queued, arguments[i])
    return not t.queued.failed


cdef QueueReader queue_of(const Op* op) noexcept nogil:
    cdef QueueReader q
    memset(&q, 0, sizeof(q))
    q.r = reader_of(op.queued.data, op.queued.size)
    return q


cdef bint dequeue(ClientSide* s, QueueReader* q) noexcept nogil:
    """Read the next queued command into `q`. Returns False if out of memory."""
    q.command = s.commands + take_number(&q.r)
    q.arguments.clear()
    for _ in range(take_number(&q.r)):
        if not q.arguments.push(take_bytes(&q.r)):
            return False
    return True


cdef bint defer(ClientSide* s, Transaction* t, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef int64_t database = 0
    if command.session == SESSION_SELECT and resp_integer(arguments[1].bytes, arguments[1].size, &database) and (
            0 <= database < OWN_DATABASE):
        t.database = <uint32_t>database
    t.defers = True
    t.subscribes = t.subscribes or command.flags & FLAG_PUBSUB != 0
    return put_reply_part(&t.parts, b"+OK\r\n", strlen(b"+OK\r\n")) and enqueue(s, t, command, arguments, count)


cdef bint collect(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Transaction* t = &c.transaction
    cdef Key words[MAX_SETTING_WORDS]
    cdef uint32_t used = group_setting_words(s.front, arguments, count, words) if command.session == SESSION_CONFIG else 0
    cdef bint enough
    if command.flags & FLAG_NO_MULTI or is_passed_on(command, arguments, count):
        t.broken = True
        return reply_in_turn(s, c, b"-ERR Command not allowed inside a transaction\r\n")
    if max(t.parts.size, t.queued.size) > MAX_PARTS_BYTES:
        t.broken = True
        return reply_in_turn(s, c, b"-ERR the transaction is too large\r\n")
    if not command.flags & FLAG_SESSION:
        t.writes = t.writes or not command.flags & FLAG_READ
        enough = put_part_of(&t.parts, c, t.database, arguments, count) and enqueue(
            s, t, command, arguments, count if may_cache(c, command) else 0)
    elif used:
        t.configures = True
        enough = put_command_part(&t.parts, 0, words, used) and enqueue(s, t, command, NULL, 0)
    else:
        enough = defer(s, t, command, arguments, count)
    t.parts_count += 1
    return enough and reply_in_turn(s, c, b"+QUEUED\r\n")


# ---------------------------------------------------------------------------------------------------------- the reply

cdef bint open_replies(Op* op, Reader* replies) noexcept nogil:
    """Finds the reply to the client's first part. False if the transaction was not executed, or its outcome is unknown."""
    if op.code != OUTCOME_OK or op.value == NULL or op.value.size < 4:
        return False
    replies[0] = reader_of(op.value.bytes(), op.value.size)
    if replies.at[0] != c"*" or replies.at[1] == c"-":
        return False
    replies.at = line_end(replies.at, replies.end)
    if op.marked:
        replies.at = reply_end(replies.at, replies.end)
    return True


cdef bint pass_reply(Client* c, Reader* replies) noexcept nogil:
    cdef const char* begin = replies.at
    replies.at = reply_end(begin, replies.end)
    return emit_raw(&c.output, begin, replies.at - begin)


cdef bint run_deferred(ClientSide* s, Client* c, const QueueReader* q, size_t output_limit) noexcept nogil:
    cdef char refusal[REFUSAL_BYTES]
    cdef Command row
    if c.output.size > output_limit and q.command.session != SESSION_SELECT:    # later parts have used that database
        return error(&c.output, b"ERR not executed: the transaction's reply is too large")
    if is_forbidden(c, row_in(s.front.store.share, q.command, &row), q.arguments.data, <uint32_t>q.arguments.size, refusal):
        return error(&c.output, refusal)        # the user has lost the permission since the command was queued
    if q.command.session == SESSION_UNWATCH:
        return emit_simple(&c.output, b"OK")
    return session_execute(s, c, q.command, q.arguments.data, <uint32_t>q.arguments.size)


cdef bint append_replies(ClientSide* s, Client* c, Op* op, Reader* replies) noexcept nogil:
    cdef bint enough = emit_array(&c.output, op.arguments), untracked = False
    cdef uint32_t tracking = c.tracking.flags
    cdef QueueReader q = queue_of(op)
    cdef size_t begin, limit = c.output.size + op.value.size + MAX_PARTS_BYTES
    while enough and q.r.at < q.r.end:
        begin = c.output.size
        enough = dequeue(s, &q)
        if q.command.flags & FLAG_SESSION and q.arguments.size:
            replies.at = reply_end(replies.at, replies.end)
            enough = enough and run_deferred(s, c, &q, limit)
        else:
            enough = enough and pass_reply(c, replies)
            untracked = untracked or (c.tracking.flags != tracking and may_cache(c, q.command))
        count_command(s, q.command, COUNT_CALLS, 1)
        count_error(s, c, begin, q.command, COUNT_FAILED)
    q.arguments.release()
    if untracked:               # the transaction turned tracking on, too late to register the keys that it read
        invalidate_cache(s, c)
    return enough


cdef bint finish_exec(ClientSide* s, Client* c, Op* op) noexcept nogil:
    cdef Reader replies
    cdef bint enough = append_replies(s, c, op, &replies) if open_replies(op, &replies) else append_reply(
        op, &c.output, c.protocol)
    if c.transaction.finishing == op:
        c.transaction.finishing = NULL
        c.tracking.flags &= ~TRACKING_CACHING
        replay_missed(s, c)
    return enough


cdef bint finish_marked(ClientSide* s, Client* c, Op* op) noexcept nogil:
    cdef Reader replies
    return pass_reply(c, &replies) if open_replies(op, &replies) else append_reply(op, &c.output, c.protocol)


# -------------------------------------------------------------------------------------------------------- the request

cdef bint track_reads(ClientSide* s, Op* op) noexcept nogil:
    cdef QueueReader q = queue_of(op)
    cdef bint enough = True
    while enough and q.r.at < q.r.end:
        enough = dequeue(s, &q)
        if enough and q.arguments.size and not q.command.flags & FLAG_SESSION:
            track_leader_read(op, q.command, q.arguments.data, <uint32_t>q.arguments.size)
    q.arguments.release()
    return enough


cdef bint submit(ClientSide* s, Client* c, const Command* command, Transaction* t, uint64_t reply_bytes) noexcept nogil:
    """Sends the transaction to the leader, and takes ownership of `t.queued`. False if out of memory."""
    cdef bint marked = t.writes and c.tracking.flags & TRACKING_NOLOOP != 0
    cdef Blob* request = marked_request(s, c, t) if marked else transaction_new(
        c.protocol, &t.watched, t.watched_count, &t.parts, t.parts_count)
    cdef Op* op = op_new(s, c, OP_IS_WRITE, command) if request != NULL else NULL
    cdef bint enough
    if op == NULL:
        blob_release(request)
        return False
    op.marked = marked
    op.configures = t.configures
    op.finish = finish_exec if command.session == SESSION_EXEC else finish_marked
    op.arguments = t.parts_count
    op.queued = t.queued
    memset(&t.queued, 0, sizeof(t.queued))
    if t.defers:
        t.finishing = op
    enough = (c.tracking.flags == 0 or track_reads(s, op)) and (not t.subscribes or record_missed(s, c))
    op_write(op, request, reply_bytes)
    return enough


cdef bint write_marked(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Transaction t
    cdef bint enough
    memset(&t, 0, sizeof(t))
    t.writes = True
    t.parts_count = 1
    enough = (
        put_part_of(&t.parts, c, c.database, arguments, count)
        and enqueue(s, &t, command, arguments, count if may_cache(c, command) else 0)
        and submit(s, c, command, &t, value_bytes_of(s, command, c.database, arguments, count)))
    forget_parts(&t)
    return enough


cdef void discard_transaction(Client* c) noexcept nogil:
    forget_parts(&c.transaction)
    forget_watched(&c.transaction)


cdef bint execute_transaction(ClientSide* s, Client* c, const Command* command) noexcept nogil:
    cdef Transaction* t = &c.transaction
    cdef bint enough
    if t.broken:
        enough = reply_in_turn(s, c, b"-EXECABORT Transaction discarded because of previous errors.\r\n")
    else:
        enough = submit(s, c, command, t, 0)
    forget_parts(t)
    forget_watched(t)
    return enough


cdef bint watch(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Blob* request = watch_new(c.database, arguments + 1, count - 1)
    cdef Op* op = op_new(s, c, OP_IS_WRITE, command) if request != NULL else NULL
    if op == NULL:
        blob_release(request)
        return False
    op.is_watch = True
    op.arguments = count - 1
    c.transaction.watches_under_way += 1
    op_write(op, request, 0)
    return True


cdef bint transact(
        ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count, bint* waits) noexcept nogil:
    cdef Transaction* t = &c.transaction
    waits[0] = False
    if command.session == SESSION_MULTI:
        if t.open:
            return reply_in_turn(s, c, b"-ERR MULTI calls can not be nested\r\n")
        t.open = True
        t.database = c.database
        return reply_in_turn(s, c, b"+OK\r\n")
    if command.session == SESSION_WATCH and t.open:
        return reply_in_turn(s, c, b"-ERR WATCH inside MULTI is not allowed\r\n")
    if not t.open and command.session == SESSION_EXEC:
        return reply_in_turn(s, c, b"-ERR EXEC without MULTI\r\n")
    if not t.open and command.session == SESSION_DISCARD:
        return reply_in_turn(s, c, b"-ERR DISCARD without MULTI\r\n")
    if t.watches_under_way or (c.ops and c.ops_kind != OP_IS_WRITE):
        waits[0] = True
        return True
    if command.session == SESSION_WATCH:
        return watch(s, c, command, arguments, count)
    if command.session == SESSION_EXEC:
        return execute_transaction(s, c, command)
    if command.session == SESSION_DISCARD:
        forget_parts(t)
    forget_watched(t)
    return reply_in_turn(s, c, b"+OK\r\n")
