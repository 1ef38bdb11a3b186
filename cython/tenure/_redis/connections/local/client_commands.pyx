"""The subcommands of CLIENT, such as LIST, KILL, UNBLOCK, SETNAME and REPLY."""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcmp, memcpy, memset, strlen

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._core.posix cimport EPOLLIN, EPOLLOUT
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_bulk, emit_integer, emit_nil, emit_raw, emit_simple, emit_text, resp_parse_integer
from tenure._net.socket cimport SHUT_RDWR, shutdown
from tenure._redis.commands.compiled cimport TO_CHANNEL, TO_PATTERN, TO_SHARD
from tenure._redis.connections.pushes.compiled cimport client_caching, client_tracking, reply_tracking_info
from tenure._redis.connections.requests.compiled cimport op_abandon, op_new, op_submit_fanout, pause, unpause
from tenure._redis.connections.state.compiled cimport (
    FANOUT_KILL, FANOUT_LIST, FANOUT_UNBLOCK, NAME_BYTES, OP_KIND_FANOUT, REPLY_MODE_OFF, REPLY_MODE_ON,
    REPLY_MODE_SKIP_NEXT, TRACKING_BCAST, TRACKING_BROKEN_REDIRECT, UNBLOCK_ERROR, UNBLOCK_TIMEOUT, is_keyword,
    put_arity_error, put_decimal, put_error_reply, put_text, reply_unknown_subcommand,
)
from tenure._store.tree.compiled cimport Key, literal_key


cdef bint is_valid_client_name(const Key* name) noexcept nogil:
    cdef uint32_t i
    for i in range(name.size):
        if name.bytes[i] < c"!" or name.bytes[i] > c"~":
            return False
    return True


cdef bint set_name(Client* c, const Key* name) noexcept nogil:
    """Set the client's name. If it is invalid, reply with an error and return False."""
    if not is_valid_client_name(name):
        put_error_reply(&c.output, b"ERR Client names cannot contain spaces, newlines or special characters.")
        return False
    if name.size > NAME_BYTES:
        put_error_reply(&c.output, b"ERR the client name is too long: use at most 128 bytes")
        return False
    memcpy(c.name, name.bytes, name.size)
    c.name_size = name.size
    return True


cdef bint set_client_library_info(Client* c, const Key* what, const Key* value) noexcept nogil:
    """CLIENT SETINFO. A long value is truncated, not refused, because client libraries send it automatically."""
    cdef bint is_version = is_keyword(what, b"lib-ver")
    cdef uint32_t size = min(value.size, <uint32_t>NAME_BYTES - 1)
    cdef int shown = <int>min(what.size, <uint32_t>64)
    cdef char text[160]
    if not is_version and not is_keyword(what, b"lib-name"):
        snprintf(text, sizeof(text), b"ERR Unrecognized option '%.*s'", shown, what.bytes)
    elif not is_valid_client_name(value):
        snprintf(text, sizeof(text), b"ERR %.*s cannot contain spaces, newlines or special characters.", shown, what.bytes)
    else:
        memcpy(c.library[is_version], value.bytes, size)
        c.library[is_version][size] = 0
        return emit_simple(&c.output, b"OK")
    return put_error_reply(&c.output, text)


# -------------------------------------------------------------------------------------------------------------- one client

cdef uint32_t subscription_count(const Client* c, uint32_t kind) noexcept nogil:
    return c.subscriptions.by_kind[kind].size


cdef bint put_client_flags(Vec[char]* out, const Client* c) noexcept nogil:
    cdef size_t begin = out.size
    return (
        (not c.monitoring or put_text(out, b"O")) and (c.subscriptions.size == 0 or put_text(out, b"P"))
        and (not c.transaction.is_open or put_text(out, b"x")) and (not c.blocked or put_text(out, b"b"))
        and (c.tracking.flags == 0 or put_text(out, b"t"))
        and (not c.tracking.flags & TRACKING_BROKEN_REDIRECT or put_text(out, b"R"))
        and (not c.tracking.flags & TRACKING_BCAST or put_text(out, b"B")) and (not c.no_touch or put_text(out, b"T"))
        and (out.size > begin or put_text(out, b"N")))


cdef inline int64_t tracking_redirect_id(const Client* c) noexcept nogil:
    return <int64_t>c.tracking.redirect_id if c.tracking.flags else -1


cdef bint put_size(Vec[char]* out, const char* name, size_t size) noexcept nogil:
    return put_text(out, name) and put_decimal(out, <int64_t>size)


cdef bint put_buffer_sizes(Vec[char]* out, const Client* c) noexcept nogil:
    """Replies share one buffer here, so Redis's list of further buffers (`oll`) is always empty."""
    cdef size_t unsent = c.output.size - c.output_head, queued = c.transaction.parts.size + c.transaction.queued_commands.size
    return (
        put_size(out, b" qbuf=", c.input.size - c.input_head) and put_size(out, b" qbuf-free=", c.input.capacity - c.input.size)
        and put_size(out, b" argv-mem=", c.held_bytes) and put_size(out, b" multi-mem=", queued)
        and put_size(out, b" rbs=", c.output.capacity) and put_size(out, b" rbp=", c.output.size)
        and put_size(out, b" obl=", unsent) and put_size(out, b" oll=", 0) and put_size(out, b" omem=", unsent)
        and put_size(out, b" tot-mem=", sizeof(Client) + c.input.capacity + c.output.capacity + c.held_bytes + queued)
        and put_text(out, b" events=") and (not c.epoll_events & EPOLLIN or put_text(out, b"r"))
        and (not c.epoll_events & EPOLLOUT or put_text(out, b"w")))


cdef bint put_user(Vec[char]* out, const Client* c) noexcept nogil:
    return put_text(out, b"default") if c.user == NULL else emit_raw(out, c.user.name.bytes, c.user.name.size)


cdef bint put_client_info(Vec[char]* out, const Client* c) noexcept nogil:
    cdef const char* last_command = b"NULL"
    cdef int64_t now_ns = clock_monotonic_ns()
    if c.last_command != NULL:
        last_command = c.last_command.name
    return (
        put_text(out, b"id=") and put_decimal(out, <int64_t>c.id)
        and put_text(out, b" addr=") and put_text(out, c.address)
        and put_text(out, b" laddr=") and put_text(out, c.local_address)
        and put_text(out, b" fd=") and put_decimal(out, c.fd)
        and put_text(out, b" name=") and emit_raw(out, c.name, c.name_size)
        and put_text(out, b" age=") and put_decimal(out, (now_ns - c.connected_ns) // 1_000_000_000)
        and put_text(out, b" idle=") and put_decimal(out, (now_ns - c.last_command_ns) // 1_000_000_000)
        and put_text(out, b" flags=") and put_client_flags(out, c)
        and put_text(out, b" db=") and put_decimal(out, c.database)
        and put_text(out, b" sub=") and put_decimal(out, subscription_count(c, TO_CHANNEL))
        and put_text(out, b" psub=") and put_decimal(out, subscription_count(c, TO_PATTERN))
        and put_text(out, b" ssub=") and put_decimal(out, subscription_count(c, TO_SHARD))
        and put_text(out, b" multi=") and put_decimal(out, <int64_t>c.transaction.parts_count if c.transaction.is_open else -1)
        and put_size(out, b" watch=", c.transaction.watched_count) and put_buffer_sizes(out, c)
        and put_size(out, b" pending=", c.op_count)
        and put_text(out, b" cmd=") and put_text(out, last_command)
        and put_text(out, b" user=") and put_user(out, c)
        and put_text(out, b" redir=") and put_decimal(out, tracking_redirect_id(c))
        and put_text(out, b" resp=") and put_decimal(out, c.protocol)
        and put_text(out, b" lib-name=") and put_text(out, c.library[0])
        and put_text(out, b" lib-ver=") and put_text(out, c.library[1]) and put_text(out, b"\n")
    )


cdef bint reply_client_info(Client* c) noexcept nogil:
    cdef Vec[char] text
    cdef bint enough
    memset(&text, 0, sizeof(text))
    enough = put_client_info(&text, c) and emit_text(&c.output, text.data, text.size, c.protocol)
    text.release()
    return enough


# ------------------------------------------------------------------------------------------------------------ fan-outs

cdef inline bint equals_number(Key argument, uint64_t number) noexcept nogil:
    cdef int64_t value
    return resp_parse_integer(argument.bytes, argument.size, &value) and value > 0 and <uint64_t>value == number


cdef inline bint equals_text(Key argument, const char* text) noexcept nogil:
    return argument.size == strlen(text) and memcmp(argument.bytes, text, argument.size) == 0


cdef bint matches_type(const Client* c, const Key* type) noexcept nogil:
    """No client is a master or a replica: members use another port."""
    if is_keyword(type, b"normal"):
        return c.subscriptions.size == 0
    return is_keyword(type, b"pubsub") and c.subscriptions.size != 0


cdef bint has_user_name(const Client* c, Key name) noexcept nogil:
    if c.user == NULL:
        return equals_text(name, b"default")
    return c.user.name.size == name.size and memcmp(c.user.name.bytes, name.bytes, name.size) == 0


cdef bint is_older_than(const Client* c, Key seconds) noexcept nogil:
    cdef int64_t age_s = 0
    resp_parse_integer(seconds.bytes, seconds.size, &age_s)
    return (clock_monotonic_ns() - c.connected_ns) // 1_000_000_000 >= age_s


cdef bint matches_filters(const Client* c, const Op* op) noexcept nogil:
    """Whether the client passes all filters, which are pairs of a name and a value. Any one id may match."""
    cdef const Key* all = <const Key*>op.request
    cdef bint by_id = False, has_id = False, skips_caller = op.fanout == FANOUT_KILL
    cdef uint32_t i
    for i in range(0, op.argument_count, 2):
        if is_keyword(&all[i], b"id"):
            by_id = True
            has_id = has_id or equals_number(all[i + 1], c.id)
        elif is_keyword(&all[i], b"addr"):
            if not equals_text(all[i + 1], c.address):
                return False
        elif is_keyword(&all[i], b"laddr"):
            if not equals_text(all[i + 1], c.local_address):
                return False
        elif is_keyword(&all[i], b"type"):
            if not matches_type(c, &all[i + 1]):
                return False
        elif is_keyword(&all[i], b"user"):
            if not has_user_name(c, all[i + 1]):
                return False
        elif is_keyword(&all[i], b"maxage"):
            if not is_older_than(c, all[i + 1]):
                return False
        elif is_keyword(&all[i], b"skipme"):
            skips_caller = is_keyword(&all[i + 1], b"yes")
    return (has_id or not by_id) and not (skips_caller and c.id == op.requester_id)


cdef void shutdown_client(ClientSide* s, Client* c) noexcept nogil:
    """Shut the socket down. The client's own thread finishes closing it."""
    c.closing = True
    shutdown(c.fd, SHUT_RDWR)
    if not c.dirty:
        c.dirty = s.dirty_clients.push(c)       # cannot fail: capacity is reserved for every client


cdef void apply_fanout(ClientSide* s, Op* op) noexcept nogil:
    cdef Client* c
    cdef size_t i
    for i in range(s.clients.size):
        c = s.clients.data[i]
        if c == NULL or c.fd < 0 or not matches_filters(c, op):
            continue
        if op.fanout == FANOUT_LIST:
            put_client_info(&op.reply, c)       # if out of memory, the list is incomplete
        elif op.fanout == FANOUT_KILL and c.id == op.requester_id:
            c.closing = True                    # the caller gets its reply first
            c.has_waiting_request = False       # ... and its later commands are dropped
        elif op.fanout == FANOUT_KILL:
            shutdown_client(s, c)
        elif not c.blocked:
            continue
        else:
            c.last_op.unblock_mode = op.fanout_mode
            op_abandon(c.last_op)
        op.match_count += 1


cdef bint begin_fanout(
        ClientSide* s, Client* c, uint8_t fanout, uint8_t how, const Key* filters, uint32_t count) noexcept nogil:
    cdef Op* op = op_new(s, c, OP_KIND_FANOUT, NULL)
    if op == NULL:
        return False
    op.fanout = fanout
    op.fanout_mode = how
    op.requester_id = c.id
    if not op_submit_fanout(op, filters, count):
        return False
    if s.thread == NULL:
        apply_fanout(s, op)                     # without I/O threads, the loop has all clients
    return True


# -------------------------------------------------------------------------------------------------------- the subcommands

cdef bint fanout_to_ids(ClientSide* s, Client* c, uint8_t fanout, const Key* ids, uint32_t count) noexcept nogil:
    cdef Vec[Key] filters
    cdef Key word
    cdef int64_t id
    cdef uint32_t i
    cdef bint enough
    memset(&filters, 0, sizeof(filters))
    word = literal_key(b"id")
    for i in range(count):
        if not resp_parse_integer(ids[i].bytes, ids[i].size, &id) or id <= 0:
            filters.release()
            return put_error_reply(&c.output, b"ERR Invalid client ID")
        if not filters.push(word) or not filters.push(ids[i]):
            filters.release()
            return False
    enough = begin_fanout(s, c, fanout, 0, filters.data, <uint32_t>filters.size)
    filters.release()
    return enough


cdef bint is_client_type(const Key* type) noexcept nogil:
    return (
        is_keyword(type, b"normal") or is_keyword(type, b"pubsub") or is_keyword(type, b"master")
        or is_keyword(type, b"replica") or is_keyword(type, b"slave"))


cdef bint list_clients(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """CLIENT LIST [TYPE normal | master | replica | pubsub] [ID id ...]. As in Redis, only one filter may be given."""
    if count == 2:
        return begin_fanout(s, c, FANOUT_LIST, 0, NULL, 0)
    if is_keyword(&arguments[2], b"type") and count == 4:
        if not is_client_type(&arguments[3]):
            return put_error_reply(&c.output, b"ERR Unknown client type")
        return begin_fanout(s, c, FANOUT_LIST, 0, arguments + 2, 2)
    if not is_keyword(&arguments[2], b"id") or count < 4:
        return put_error_reply(&c.output, b"ERR syntax error")
    return fanout_to_ids(s, c, FANOUT_LIST, arguments + 3, count - 3)


cdef bint kill_clients(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """CLIENT KILL with an address, or with filter pairs that must all match."""
    cdef Key filters[4]
    cdef int64_t id, age_s
    cdef uint32_t i
    if count == 3:
        filters[0] = literal_key(b"addr")
        filters[1] = arguments[2]
        filters[2] = literal_key(b"skipme")
        filters[3] = literal_key(b"no")
        return begin_fanout(s, c, FANOUT_KILL, 1, filters, 4)
    if count % 2:
        return put_error_reply(&c.output, b"ERR syntax error")
    for i in range(2, count, 2):
        if is_keyword(&arguments[i], b"id"):
            if not resp_parse_integer(arguments[i + 1].bytes, arguments[i + 1].size, &id) or id <= 0:
                return put_error_reply(&c.output, b"ERR client-id should be greater than 0")
        elif is_keyword(&arguments[i], b"maxage"):
            if not resp_parse_integer(arguments[i + 1].bytes, arguments[i + 1].size, &age_s):
                return put_error_reply(&c.output, b"ERR maxage is not an integer or out of range")
            if age_s <= 0:
                return put_error_reply(&c.output, b"ERR maxage should be greater than 0")
        elif is_keyword(&arguments[i], b"type"):
            if not is_client_type(&arguments[i + 1]):
                return put_error_reply(&c.output, b"ERR Unknown client type")
        elif is_keyword(&arguments[i], b"skipme"):
            if not is_keyword(&arguments[i + 1], b"yes") and not is_keyword(&arguments[i + 1], b"no"):
                return put_error_reply(&c.output, b"ERR syntax error")
        elif not (
                is_keyword(&arguments[i], b"addr") or is_keyword(&arguments[i], b"laddr")
                or is_keyword(&arguments[i], b"user")):
            return put_error_reply(&c.output, b"ERR syntax error")
    return begin_fanout(s, c, FANOUT_KILL, 0, arguments + 2, count - 2)


cdef bint unblock(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef uint8_t how = UNBLOCK_TIMEOUT
    cdef Key filters[2]
    cdef int64_t id
    if count == 4 and is_keyword(&arguments[3], b"error"):
        how = UNBLOCK_ERROR
    elif count > 4 or (count == 4 and not is_keyword(&arguments[3], b"timeout")):
        return put_error_reply(&c.output, b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    if not resp_parse_integer(arguments[2].bytes, arguments[2].size, &id):
        return put_error_reply(&c.output, b"ERR value is not an integer or out of range")
    filters[0] = literal_key(b"id")
    filters[1] = arguments[2]
    return begin_fanout(s, c, FANOUT_UNBLOCK, how, filters, 2)


cdef bint set_reply_mode(Client* c, const Key* how) noexcept nogil:
    """CLIENT REPLY: only ON is answered."""
    if is_keyword(how, b"on"):
        c.reply_mode = REPLY_MODE_ON
        return emit_simple(&c.output, b"OK")
    if is_keyword(how, b"off"):
        c.reply_mode = REPLY_MODE_OFF
    elif not is_keyword(how, b"skip"):
        return put_error_reply(&c.output, b"ERR syntax error")
    elif c.reply_mode != REPLY_MODE_OFF:
        c.reply_mode = REPLY_MODE_SKIP_NEXT
    return True


cdef bint is_on_or_off(const Key* word) noexcept nogil:
    return is_keyword(word, b"on") or is_keyword(word, b"off")


cdef bint client(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """Run a CLIENT subcommand. Returns False if out of memory."""
    cdef Vec[char]* out = &c.output
    cdef const Key* what = &arguments[1]
    cdef uint32_t least = 2, most = 2
    if is_keyword(what, b"setname") or is_keyword(what, b"no-evict") or is_keyword(what, b"no-touch") or (
            is_keyword(what, b"reply") or is_keyword(what, b"caching")):
        least = most = 3
    elif is_keyword(what, b"setinfo"):
        least = most = 4
    elif is_keyword(what, b"list"):
        most = count
    elif (is_keyword(what, b"kill") or is_keyword(what, b"unblock") or is_keyword(what, b"tracking")
            or is_keyword(what, b"pause")):
        least, most = 3, count
    elif not (
            is_keyword(what, b"id") or is_keyword(what, b"getname") or is_keyword(what, b"info")
            or is_keyword(what, b"getredir") or is_keyword(what, b"trackinginfo") or is_keyword(what, b"unpause")):
        return reply_unknown_subcommand(out, b"client", what)
    if not least <= count <= most:
        return put_arity_error(out, b"client", what.bytes, what.size)
    if is_keyword(what, b"id"):
        return emit_integer(out, <int64_t>c.id)
    if is_keyword(what, b"getname"):
        return emit_bulk(out, c.name, c.name_size) if c.name_size else emit_nil(out, c.protocol)
    if is_keyword(what, b"setname"):
        return emit_simple(out, b"OK") if set_name(c, &arguments[2]) else True
    if is_keyword(what, b"list"):
        return list_clients(s, c, arguments, count)
    if is_keyword(what, b"kill"):
        return kill_clients(s, c, arguments, count)
    if is_keyword(what, b"tracking"):
        return client_tracking(s, c, arguments, count)
    if is_keyword(what, b"caching"):
        return put_text(out, client_caching(c, &arguments[2]))
    if is_keyword(what, b"pause"):
        return pause(s, c, arguments, count)
    if is_keyword(what, b"unpause"):
        return unpause(s, c)
    if is_keyword(what, b"reply"):
        return set_reply_mode(c, &arguments[2])
    if is_keyword(what, b"unblock"):
        return unblock(s, c, arguments, count)
    if is_keyword(what, b"info"):
        return reply_client_info(c)
    if is_keyword(what, b"getredir"):
        return emit_integer(out, tracking_redirect_id(c))
    if is_keyword(what, b"trackinginfo"):
        return reply_tracking_info(c)
    if is_keyword(what, b"setinfo"):
        return set_client_library_info(c, &arguments[2], &arguments[3])
    if not is_on_or_off(&arguments[2]):
        return put_error_reply(out, b"ERR syntax error")
    if is_keyword(what, b"no-touch"):
        c.no_touch = is_keyword(&arguments[2], b"on")
    return emit_simple(out, b"OK")
