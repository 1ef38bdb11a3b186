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
from tenure._net.compiled cimport emit_array, emit_raw, emit_simple, resp_parse_integer
from tenure._redis.commands.compiled cimport put_command_part, put_reply_part, transaction_new, watch_request_new
from tenure._redis.compiled cimport FLAG_NO_MULTI, FLAG_PUBSUB, FLAG_READ, FLAG_SESSION, effective_command
from tenure._redis.connections.diagnostics.statistics cimport COUNT_CALLS, COUNT_FAILED, count_command, count_error
from tenure._redis.connections.pushes.compiled cimport (
    invalidate_cache, marked_request_new, may_cache, record_missed_messages, replay_missed_messages, track_leader_read,
)
from tenure._redis.connections.requests.compiled cimport (
    append_reply, estimate_value_bytes, is_forbidden, op_new, op_submit_write, put_part_with_user, queue_reply,
)
from tenure._redis.connections.state.compiled cimport (
    OP_KIND_WRITE, SESSION_AUTH, SESSION_CLIENT, SESSION_CONFIG, SESSION_DISCARD, SESSION_EXEC, SESSION_HELLO,
    SESSION_MULTI, SESSION_QUIT, SESSION_RESET, SESSION_SELECT, SESSION_UNWATCH, SESSION_WATCH, TRACKING_CACHING,
    TRACKING_NOLOOP, Op, Transaction, clear_queued_commands, clear_watched_keys, is_keyword, line_end, put_error_reply,
    reply_end,
)
from tenure._redis.users.compiled cimport REFUSAL_BYTES
from tenure._store.tree.compiled cimport (
    INTERNAL_DATABASE, MAX_VARINT_BYTES, Reader, decode_bytes, decode_varint, make_reader, put_bytes, put_varint,
)

cdef enum:
    MAX_TRANSACTION_BYTES = 64 << 20

cdef struct QueueReader:
    # Reads `Transaction.queued_commands`.
    Reader reader
    const Command* command
    Vec[Key] arguments          # empty if they were not kept


cdef bint should_queue(const Client* c, const Command* command) noexcept nogil:
    cdef int32_t session = command.session
    return c.transaction.is_open and not (
        session == SESSION_EXEC or session == SESSION_DISCARD or session == SESSION_MULTI or session == SESSION_WATCH
        or session == SESSION_QUIT or session == SESSION_AUTH or session == SESSION_HELLO or session == SESSION_RESET)


cdef void mark_transaction_broken(Client* c) noexcept nogil:
    c.transaction.is_broken = c.transaction.is_open


cdef bint is_answered_elsewhere(const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    """Whether another thread or member answers the command, so that it cannot be deferred."""
    if command.session == SESSION_CLIENT:
        return is_keyword(&arguments[1], b"list") or is_keyword(&arguments[1], b"kill") or is_keyword(&arguments[1], b"unblock")
    return strcmp(command.name, b"acl|setuser") == 0 or strcmp(command.name, b"acl|deluser") == 0


cdef bint encode_queued_command(
        ClientSide* s, Transaction* t, const Command* command, const Key* arguments, uint32_t count
) noexcept nogil:
    cdef size_t needed = 2 * MAX_VARINT_BYTES
    cdef uint32_t i
    for i in range(count):
        needed += arguments[i].size + MAX_VARINT_BYTES
    if not t.queued_commands.reserve(t.queued_commands.size + needed):
        return False
    put_varint(&t.queued_commands, command - s.commands)
    put_varint(&t.queued_commands, count)
    for i in range(count):
        put_bytes(&t.queued_commands, arguments[i])
    return not t.queued_commands.failed


cdef QueueReader make_queue_reader(const Op* op) noexcept nogil:
    cdef QueueReader q
    memset(&q, 0, sizeof(q))
    q.reader = make_reader(op.queued_commands.data, op.queued_commands.size)
    return q


cdef bint next_queued_command(ClientSide* s, QueueReader* q) noexcept nogil:
    """Read the next queued command into `q`. Returns False if out of memory."""
    q.command = s.commands + decode_varint(&q.reader)
    q.arguments.clear()
    for _ in range(decode_varint(&q.reader)):
        if not q.arguments.push(decode_bytes(&q.reader)):
            return False
    return True


cdef bint defer_session_command(
        ClientSide* s, Transaction* t, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef int64_t database = 0
    if command.session == SESSION_SELECT and resp_parse_integer(arguments[1].bytes, arguments[1].size, &database) and (
            0 <= database < INTERNAL_DATABASE):
        t.database = <uint32_t>database
    t.has_deferred = True
    t.may_subscribe = t.may_subscribe or command.flags & FLAG_PUBSUB != 0
    return put_reply_part(&t.parts, b"+OK\r\n", strlen(b"+OK\r\n")) and encode_queued_command(s, t, command, arguments, count)


cdef bint queue_command(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Transaction* t = &c.transaction
    cdef Key words[MAX_SETTING_ARGUMENTS]
    cdef uint32_t used = group_setting_arguments(s.front, arguments, count, words) if command.session == SESSION_CONFIG else 0
    cdef bint enough
    if command.flags & FLAG_NO_MULTI or is_answered_elsewhere(command, arguments, count):
        t.is_broken = True
        return queue_reply(s, c, b"-ERR Command not allowed inside a transaction\r\n")
    if max(t.parts.size, t.queued_commands.size) > MAX_TRANSACTION_BYTES:
        t.is_broken = True
        return queue_reply(s, c, b"-ERR the transaction is too large\r\n")
    if not command.flags & FLAG_SESSION:
        t.has_writes = t.has_writes or not command.flags & FLAG_READ
        enough = put_part_with_user(&t.parts, c, t.database, arguments, count) and encode_queued_command(
            s, t, command, arguments, count if may_cache(c, command) else 0)
    elif used:
        t.has_config_set = True
        enough = put_command_part(&t.parts, 0, words, used) and encode_queued_command(s, t, command, NULL, 0)
    else:
        enough = defer_session_command(s, t, command, arguments, count)
    t.parts_count += 1
    return enough and queue_reply(s, c, b"+QUEUED\r\n")


# ---------------------------------------------------------------------------------------------------------- the reply

cdef bint seek_first_reply(Op* op, Reader* replies) noexcept nogil:
    """Finds the reply to the client's first part. False if the transaction was not executed, or its outcome is unknown."""
    if op.code != OUTCOME_OK or op.value == NULL or op.value.size < 4:
        return False
    replies[0] = make_reader(op.value.bytes(), op.value.size)
    if replies.at[0] != c"*" or replies.at[1] == c"-":
        return False
    replies.at = line_end(replies.at, replies.end)
    if op.has_author_marks:
        replies.at = reply_end(replies.at, replies.end)
    return True


cdef bint copy_next_reply(Client* c, Reader* replies) noexcept nogil:
    cdef const char* begin = replies.at
    replies.at = reply_end(begin, replies.end)
    return emit_raw(&c.output, begin, replies.at - begin)


cdef bint run_deferred_command(ClientSide* s, Client* c, const QueueReader* q, size_t output_limit) noexcept nogil:
    cdef char refusal[REFUSAL_BYTES]
    cdef Command row
    if c.output.size > output_limit and q.command.session != SESSION_SELECT:    # later parts have used that database
        return put_error_reply(&c.output, b"ERR not executed: the transaction's reply is too large")
    if is_forbidden(
            c, effective_command(s.front.store.slot_share, q.command, &row), q.arguments.data, <uint32_t>q.arguments.size,
            refusal):
        return put_error_reply(&c.output, refusal)  # the user has lost the permission since the command was queued
    if q.command.session == SESSION_UNWATCH:
        return emit_simple(&c.output, b"OK")
    return session_execute(s, c, q.command, q.arguments.data, <uint32_t>q.arguments.size)


cdef bint append_exec_replies(ClientSide* s, Client* c, Op* op, Reader* replies) noexcept nogil:
    cdef bint enough = emit_array(&c.output, op.argument_count), untracked = False
    cdef uint32_t tracking = c.tracking.flags
    cdef QueueReader q = make_queue_reader(op)
    cdef size_t begin, limit = c.output.size + op.value.size + MAX_TRANSACTION_BYTES
    while enough and q.reader.at < q.reader.end:
        begin = c.output.size
        enough = next_queued_command(s, &q)
        if q.command.flags & FLAG_SESSION and q.arguments.size:
            replies.at = reply_end(replies.at, replies.end)
            enough = enough and run_deferred_command(s, c, &q, limit)
        else:
            enough = enough and copy_next_reply(c, replies)
            untracked = untracked or (c.tracking.flags != tracking and may_cache(c, q.command))
        count_command(s, q.command, COUNT_CALLS, 1)
        count_error(s, c, begin, q.command, COUNT_FAILED)
    q.arguments.release()
    if untracked:               # the transaction turned tracking on, too late to register the keys that it read
        invalidate_cache(s, c)
    return enough


cdef bint finish_exec(ClientSide* s, Client* c, Op* op) noexcept nogil:
    cdef Reader replies
    cdef bint enough = append_exec_replies(s, c, op, &replies) if seek_first_reply(op, &replies) else append_reply(
        op, &c.output, c.protocol)
    if c.transaction.pending_exec == op:
        c.transaction.pending_exec = NULL
        c.tracking.flags &= ~TRACKING_CACHING
        replay_missed_messages(s, c)
    return enough


cdef bint finish_marked_write(ClientSide* s, Client* c, Op* op) noexcept nogil:
    cdef Reader replies
    return copy_next_reply(c, &replies) if seek_first_reply(op, &replies) else append_reply(op, &c.output, c.protocol)


# -------------------------------------------------------------------------------------------------------- the request

cdef bint track_reads(ClientSide* s, Op* op) noexcept nogil:
    cdef QueueReader q = make_queue_reader(op)
    cdef bint enough = True
    while enough and q.reader.at < q.reader.end:
        enough = next_queued_command(s, &q)
        if enough and q.arguments.size and not q.command.flags & FLAG_SESSION:
            track_leader_read(op, q.command, q.arguments.data, <uint32_t>q.arguments.size)
    q.arguments.release()
    return enough


cdef bint submit_transaction(
        ClientSide* s, Client* c, const Command* command, Transaction* t, uint64_t reply_bytes) noexcept nogil:
    """Sends the transaction to the leader, and takes ownership of `t.queued_commands`. False if out of memory."""
    cdef bint marked = t.has_writes and c.tracking.flags & TRACKING_NOLOOP != 0
    cdef Blob* request = marked_request_new(s, c, t) if marked else transaction_new(
        c.protocol, &t.watched_keys, t.watched_count, &t.parts, t.parts_count)
    cdef Op* op = op_new(s, c, OP_KIND_WRITE, command) if request != NULL else NULL
    cdef bint enough
    if op == NULL:
        blob_release(request)
        return False
    op.has_author_marks = marked
    op.awaits_apply = t.has_config_set
    op.finish = finish_exec if command.session == SESSION_EXEC else finish_marked_write
    op.argument_count = t.parts_count
    op.queued_commands = t.queued_commands
    memset(&t.queued_commands, 0, sizeof(t.queued_commands))
    if t.has_deferred:
        t.pending_exec = op
    enough = (c.tracking.flags == 0 or track_reads(s, op)) and (not t.may_subscribe or record_missed_messages(s, c))
    op_submit_write(op, request, reply_bytes)
    return enough


cdef bint submit_marked_write(
        ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Transaction t
    cdef bint enough
    memset(&t, 0, sizeof(t))
    t.has_writes = True
    t.parts_count = 1
    enough = (
        put_part_with_user(&t.parts, c, c.database, arguments, count)
        and encode_queued_command(s, &t, command, arguments, count if may_cache(c, command) else 0)
        and submit_transaction(s, c, command, &t, estimate_value_bytes(s, command, c.database, arguments, count)))
    clear_queued_commands(&t)
    return enough


cdef void discard_transaction(Client* c) noexcept nogil:
    clear_queued_commands(&c.transaction)
    clear_watched_keys(&c.transaction)


cdef bint execute_transaction(ClientSide* s, Client* c, const Command* command) noexcept nogil:
    cdef Transaction* t = &c.transaction
    cdef bint enough
    if t.is_broken:
        enough = queue_reply(s, c, b"-EXECABORT Transaction discarded because of previous errors.\r\n")
    else:
        enough = submit_transaction(s, c, command, t, 0)
    clear_queued_commands(t)
    clear_watched_keys(t)
    return enough


cdef bint watch(ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Blob* request = watch_request_new(c.database, arguments + 1, count - 1)
    cdef Op* op = op_new(s, c, OP_KIND_WRITE, command) if request != NULL else NULL
    if op == NULL:
        blob_release(request)
        return False
    op.is_watch = True
    op.argument_count = count - 1
    c.transaction.pending_watches += 1
    op_submit_write(op, request, 0)
    return True


cdef bint run_transaction_command(
        ClientSide* s, Client* c, const Command* command, const Key* arguments, uint32_t count, bint* waits) noexcept nogil:
    cdef Transaction* t = &c.transaction
    waits[0] = False
    if command.session == SESSION_MULTI:
        if t.is_open:
            return queue_reply(s, c, b"-ERR MULTI calls can not be nested\r\n")
        t.is_open = True
        t.database = c.database
        return queue_reply(s, c, b"+OK\r\n")
    if command.session == SESSION_WATCH and t.is_open:
        return queue_reply(s, c, b"-ERR WATCH inside MULTI is not allowed\r\n")
    if not t.is_open and command.session == SESSION_EXEC:
        return queue_reply(s, c, b"-ERR EXEC without MULTI\r\n")
    if not t.is_open and command.session == SESSION_DISCARD:
        return queue_reply(s, c, b"-ERR DISCARD without MULTI\r\n")
    if t.pending_watches or (c.op_count and c.ops_kind != OP_KIND_WRITE):
        waits[0] = True
        return True
    if command.session == SESSION_WATCH:
        return watch(s, c, command, arguments, count)
    if command.session == SESSION_EXEC:
        return execute_transaction(s, c, command)
    if command.session == SESSION_DISCARD:
        clear_queued_commands(t)
    clear_watched_keys(t)
    return queue_reply(s, c, b"+OK\r\n")
