"""The subcommands of CLIENT, such as LIST, KILL, UNBLOCK, SETNAME and REPLY."""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcmp, memcpy, memset, strlen

from tenure._core.compiled cimport clock_monotonic_ns
from tenure._core.posix cimport EPOLLIN, EPOLLOUT
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_bulk, emit_integer, emit_nil, emit_raw, emit_simple, emit_text, resp_integer
from tenure._net.socket cimport SHUT_RDWR, shutdown
from tenure._redis.commands.compiled cimport TO_CHANNEL, TO_PATTERN, TO_SHARD
from tenure._redis.connections.pushes.compiled cimport choose_caching, track, tracking_info
from tenure._redis.connections.requests.compiled cimport op_abandon, op_fanout, op_new, pause, unpause
from tenure._redis.connections.state.compiled cimport (
    FANOUT_KILL, FANOUT_LIST, FANOUT_UNBLOCK, HEARS_ALL, HEARS_BUT_NEXT, HEARS_NOTHING, NAME_BYTES, OP_IS_FANOUT,
    TRACKING_BCAST, TRACKING_BROKEN, UNBLOCK_ERROR, UNBLOCK_TIMEOUT, error, is_word, put_decimal, put_text,
    unknown_subcommand, wrong_arity,
)
from tenure._store.tree.compiled cimport Key, literal_key


cdef bint name_allowed(const Key* name) noexcept nogil:
    cdef uint32_t i
    for i in range(name.size):
        if name.bytes[i] < c"!" or name.bytes[i] > c"~":
            return False
    return True


cdef bint set_name(Client* c, const Key* name) noexcept nogil:
    """Set the client's name. If it is invalid, reply with an error and return False."""
    if not name_allowed(name):
        error(&c.output, b"ERR Client names cannot contain spaces, newlines or special characters.")
        return False
    if name.size > NAME_BYTES:
        error(&c.output, b"ERR the client name is too long: use at most 128 bytes")
        return False
    memcpy(c.name, name.bytes, name.size)
    c.name_size = name.size
    return True


cdef bint set_library(Client* c, const Key* what, const Key* value) noexcept nogil:
    """CLIENT SETINFO. A long value is truncated, not refused, because client libraries send it automatically."""
    cdef bint is_version = is_word(what, b"lib-ver")
    cdef uint32_t size = min(value.size, <uint32_t>NAME_BYTES - 1)
    cdef int shown = <int>min(what.size, <uint32_t>64)
    cdef char text[160]
    if not is_version and not is_word(what, b"lib-name"):
        snprintf(text, sizeof(text), b"ERR Unrecognized option '%.*s'", shown, what.bytes)
    elif not name_allowed(value):
        snprintf(text, sizeof(text), b"ERR %.*s cannot contain spaces, newlines or special characters.", shown, what.bytes)
    else:
        memcpy(c.library[is_version], value.bytes, size)
        c.library[is_version][size] = 0
        return emit_simple(&c.output, b"OK")
    return error(&c.output, text)


# -------------------------------------------------------------------------------------------------------------- one client

cdef uint32_t subscriptions_to(const Client* c, uint32_t kind) noexcept nogil:
    return c.subscriptions.by_kind[kind].size


cdef bint put_client_flags(Vec[char]* out, const Client* c) noexcept nogil:
    cdef size_t begin = out.size
    return (
        (not c.monitoring or put_text(out, b"O")) and (c.subscriptions.size == 0 or put_text(out, b"P"))
        and (not c.transaction.open or put_text(out, b"x")) and (not c.blocked or put_text(out, b"b"))
        and (c.tracking.flags == 0 or put_text(out, b"t")) and (not c.tracking.flags & TRACKING_BROKEN or put_text(out, b"R"))
        and (not c.tracking.flags & TRACKING_BCAST or put_text(out, b"B")) and (not c.no_touch or put_text(out, b"T"))
        and (out.size > begin or put_text(out, b"N")))


cdef inline int64_t redirect_of(const Client* c) noexcept nogil:
    return <int64_t>c.tracking.redirect if c.tracking.flags else -1


cdef bint put_size(Vec[char]* out, const char* name, size_t size) noexcept nogil:
    return put_text(out, name) and put_decimal(out, <int64_t>size)


cdef bint put_buffers(Vec[char]* out, const Client* c) noexcept nogil:
    """Replies share one buffer here, so Redis's list of further buffers (`oll`) is always empty."""
    cdef size_t unsent = c.output.size - c.output_head, queued = c.transaction.parts.size + c.transaction.queued.size
    return (
        put_size(out, b" qbuf=", c.input.size - c.input_head) and put_size(out, b" qbuf-free=", c.input.capacity - c.input.size)
        and put_size(out, b" argv-mem=", c.held_bytes) and put_size(out, b" multi-mem=", queued)
        and put_size(out, b" rbs=", c.output.capacity) and put_size(out, b" rbp=", c.output.size)
        and put_size(out, b" obl=", unsent) and put_size(out, b" oll=", 0) and put_size(out, b" omem=", unsent)
        and put_size(out, b" tot-mem=", sizeof(Client) + c.input.capacity + c.output.capacity + c.held_bytes + queued)
        and put_text(out, b" events=") and (not c.watched & EPOLLIN or put_text(out, b"r"))
        and (not c.watched & EPOLLOUT or put_text(out, b"w")))


cdef bint put_user(Vec[char]* out, const Client* c) noexcept nogil:
    return put_text(out, b"default") if c.user == NULL else emit_raw(out, c.user.name.bytes, c.user.name.size)


cdef bint put_client(Vec[char]* out, const Client* c) noexcept nogil:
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
        and put_text(out, b" age=") and put_decimal(out, (now_ns - c.since_ns) // 1_000_000_000)
        and put_text(out, b" idle=") and put_decimal(out, (now_ns - c.last_command_ns) // 1_000_000_000)
        and put_text(out, b" flags=") and put_client_flags(out, c)
        and put_text(out, b" db=") and put_decimal(out, c.database)
        and put_text(out, b" sub=") and put_decimal(out, subscriptions_to(c, TO_CHANNEL))
        and put_text(out, b" psub=") and put_decimal(out, subscriptions_to(c, TO_PATTERN))
        and put_text(out, b" ssub=") and put_decimal(out, subscriptions_to(c, TO_SHARD))
        and put_text(out, b" multi=") and put_decimal(out, <int64_t>c.transaction.parts_count if c.transaction.open else -1)
        and put_size(out, b" watch=", c.transaction.watched_count) and put_buffers(out, c)
        and put_size(out, b" pending=", c.ops)
        and put_text(out, b" cmd=") and put_text(out, last_command)
        and put_text(out, b" user=") and put_user(out, c)
        and put_text(out, b" redir=") and put_decimal(out, redirect_of(c))
        and put_text(out, b" resp=") and put_decimal(out, c.protocol)
        and put_text(out, b" lib-name=") and put_text(out, c.library[0])
        and put_text(out, b" lib-ver=") and put_text(out, c.library[1]) and put_text(out, b"\n")
    )


cdef bint describe_client(Client* c) noexcept nogil:
    cdef Vec[char] text
    cdef bint enough
    memset(&text, 0, sizeof(text))
    enough = put_client(&text, c) and emit_text(&c.output, text.data, text.size, c.protocol)
    text.release()
    return enough


# ------------------------------------------------------------------------------------------------------------ fan-outs

cdef inline bint is_number(Key argument, uint64_t number) noexcept nogil:
    cdef int64_t value
    return resp_integer(argument.bytes, argument.size, &value) and value > 0 and <uint64_t>value == number


cdef inline bint is_text(Key argument, const char* text) noexcept nogil:
    return argument.size == strlen(text) and memcmp(argument.bytes, text, argument.size) == 0


cdef bint fits_type(const Client* c, const Key* type) noexcept nogil:
    """No client is a master or a replica: members use another port."""
    if is_word(type, b"normal"):
        return c.subscriptions.size == 0
    return is_word(type, b"pubsub") and c.subscriptions.size != 0


cdef bint is_user(const Client* c, Key name) noexcept nogil:
    if c.user == NULL:
        return is_text(name, b"default")
    return c.user.name.size == name.size and memcmp(c.user.name.bytes, name.bytes, name.size) == 0


cdef bint is_older(const Client* c, Key seconds) noexcept nogil:
    cdef int64_t age_s = 0
    resp_integer(seconds.bytes, seconds.size, &age_s)
    return (clock_monotonic_ns() - c.since_ns) // 1_000_000_000 >= age_s


cdef bint fits(const Client* c, const Op* op) noexcept nogil:
    """Whether the client passes all filters, which are pairs of a name and a value. Any one id may match."""
    cdef const Key* all = <const Key*>op.request
    cdef bint by_id = False, has_id = False, skips_caller = op.fanout == FANOUT_KILL
    cdef uint32_t i
    for i in range(0, op.arguments, 2):
        if is_word(&all[i], b"id"):
            by_id = True
            has_id = has_id or is_number(all[i + 1], c.id)
        elif is_word(&all[i], b"addr"):
            if not is_text(all[i + 1], c.address):
                return False
        elif is_word(&all[i], b"laddr"):
            if not is_text(all[i + 1], c.local_address):
                return False
        elif is_word(&all[i], b"type"):
            if not fits_type(c, &all[i + 1]):
                return False
        elif is_word(&all[i], b"user"):
            if not is_user(c, all[i + 1]):
                return False
        elif is_word(&all[i], b"maxage"):
            if not is_older(c, all[i + 1]):
                return False
        elif is_word(&all[i], b"skipme"):
            skips_caller = is_word(&all[i + 1], b"yes")
    return (has_id or not by_id) and not (skips_caller and c.id == op.number)


cdef void end_client(ClientSide* s, Client* c) noexcept nogil:
    """Shut the socket down. The client's own thread finishes closing it."""
    c.closing = True
    shutdown(c.fd, SHUT_RDWR)
    if not c.dirty:
        c.dirty = s.dirty.push(c)               # cannot fail: capacity is reserved for every client


cdef void visit_side(ClientSide* s, Op* op) noexcept nogil:
    cdef Client* c
    cdef size_t i
    for i in range(s.clients.size):
        c = s.clients.data[i]
        if c == NULL or c.fd < 0 or not fits(c, op):
            continue
        if op.fanout == FANOUT_LIST:
            put_client(&op.reply, c)            # if out of memory, the list is incomplete
        elif op.fanout == FANOUT_KILL and c.id == op.number:
            c.closing = True                    # the caller gets its reply first
            c.request_waits = False             # ... and its later commands are dropped
        elif op.fanout == FANOUT_KILL:
            end_client(s, c)
        elif not c.blocked:
            continue
        else:
            c.last.unblocked = op.how
            op_abandon(c.last)
        op.found += 1


cdef bint send_out(
        ClientSide* s, Client* c, uint8_t fanout, uint8_t how, const Key* filters, uint32_t count) noexcept nogil:
    cdef Op* op = op_new(s, c, OP_IS_FANOUT, NULL)
    if op == NULL:
        return False
    op.fanout = fanout
    op.how = how
    op.number = c.id
    if not op_fanout(op, filters, count):
        return False
    if s.thread == NULL:
        visit_side(s, op)                       # without I/O threads, the loop has all clients
    return True


# -------------------------------------------------------------------------------------------------------- the subcommands

cdef bint ask_for_ids(ClientSide* s, Client* c, uint8_t fanout, const Key* ids, uint32_t count) noexcept nogil:
    cdef Vec[Key] filters
    cdef Key word
    cdef int64_t id
    cdef uint32_t i
    cdef bint enough
    memset(&filters, 0, sizeof(filters))
    word = literal_key(b"id")
    for i in range(count):
        if not resp_integer(ids[i].bytes, ids[i].size, &id) or id <= 0:
            filters.release()
            return error(&c.output, b"ERR Invalid client ID")
        if not filters.push(word) or not filters.push(ids[i]):
            filters.release()
            return False
    enough = send_out(s, c, fanout, 0, filters.data, <uint32_t>filters.size)
    filters.release()
    return enough


cdef bint is_type(const Key* type) noexcept nogil:
    return (
        is_word(type, b"normal") or is_word(type, b"pubsub") or is_word(type, b"master") or is_word(type, b"replica")
        or is_word(type, b"slave"))


cdef bint list_clients(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """CLIENT LIST [TYPE normal | master | replica | pubsub] [ID id ...]. As in Redis, only one filter may be given."""
    if count == 2:
        return send_out(s, c, FANOUT_LIST, 0, NULL, 0)
    if is_word(&arguments[2], b"type") and count == 4:
        if not is_type(&arguments[3]):
            return error(&c.output, b"ERR Unknown client type")
        return send_out(s, c, FANOUT_LIST, 0, arguments + 2, 2)
    if not is_word(&arguments[2], b"id") or count < 4:
        return error(&c.output, b"ERR syntax error")
    return ask_for_ids(s, c, FANOUT_LIST, arguments + 3, count - 3)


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
        return send_out(s, c, FANOUT_KILL, 1, filters, 4)
    if count % 2:
        return error(&c.output, b"ERR syntax error")
    for i in range(2, count, 2):
        if is_word(&arguments[i], b"id"):
            if not resp_integer(arguments[i + 1].bytes, arguments[i + 1].size, &id) or id <= 0:
                return error(&c.output, b"ERR client-id should be greater than 0")
        elif is_word(&arguments[i], b"maxage"):
            if not resp_integer(arguments[i + 1].bytes, arguments[i + 1].size, &age_s):
                return error(&c.output, b"ERR maxage is not an integer or out of range")
            if age_s <= 0:
                return error(&c.output, b"ERR maxage should be greater than 0")
        elif is_word(&arguments[i], b"type"):
            if not is_type(&arguments[i + 1]):
                return error(&c.output, b"ERR Unknown client type")
        elif is_word(&arguments[i], b"skipme"):
            if not is_word(&arguments[i + 1], b"yes") and not is_word(&arguments[i + 1], b"no"):
                return error(&c.output, b"ERR syntax error")
        elif not (is_word(&arguments[i], b"addr") or is_word(&arguments[i], b"laddr") or is_word(&arguments[i], b"user")):
            return error(&c.output, b"ERR syntax error")
    return send_out(s, c, FANOUT_KILL, 0, arguments + 2, count - 2)


cdef bint unblock(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    cdef uint8_t how = UNBLOCK_TIMEOUT
    cdef Key filters[2]
    cdef int64_t id
    if count == 4 and is_word(&arguments[3], b"error"):
        how = UNBLOCK_ERROR
    elif count > 4 or (count == 4 and not is_word(&arguments[3], b"timeout")):
        return error(&c.output, b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    if not resp_integer(arguments[2].bytes, arguments[2].size, &id):
        return error(&c.output, b"ERR value is not an integer or out of range")
    filters[0] = literal_key(b"id")
    filters[1] = arguments[2]
    return send_out(s, c, FANOUT_UNBLOCK, how, filters, 2)


cdef bint reply_or_not(Client* c, const Key* how) noexcept nogil:
    """CLIENT REPLY: only ON is answered."""
    if is_word(how, b"on"):
        c.hearing = HEARS_ALL
        return emit_simple(&c.output, b"OK")
    if is_word(how, b"off"):
        c.hearing = HEARS_NOTHING
    elif not is_word(how, b"skip"):
        return error(&c.output, b"ERR syntax error")
    elif c.hearing != HEARS_NOTHING:
        c.hearing = HEARS_BUT_NEXT
    return True


cdef bint is_on_or_off(const Key* word) noexcept nogil:
    return is_word(word, b"on") or is_word(word, b"off")


cdef bint client(ClientSide* s, Client* c, const Key* arguments, uint32_t count) noexcept nogil:
    """Run a CLIENT subcommand. Returns False if out of memory."""
    cdef Vec[char]* out = &c.output
    cdef const Key* what = &arguments[1]
    cdef uint32_t least = 2, most = 2
    if is_word(what, b"setname") or is_word(what, b"no-evict") or is_word(what, b"no-touch") or is_word(what, b"reply") or (
            is_word(what, b"caching")):
        least = most = 3
    elif is_word(what, b"setinfo"):
        least = most = 4
    elif is_word(what, b"list"):
        most = count
    elif is_word(what, b"kill") or is_word(what, b"unblock") or is_word(what, b"tracking") or is_word(what, b"pause"):
        least, most = 3, count
    elif not (
            is_word(what, b"id") or is_word(what, b"getname") or is_word(what, b"info") or is_word(what, b"getredir")
            or is_word(what, b"trackinginfo") or is_word(what, b"unpause")):
        return unknown_subcommand(out, b"client", what)
    if not least <= count <= most:
        return wrong_arity(out, b"client", what.bytes, what.size)
    if is_word(what, b"id"):
        return emit_integer(out, <int64_t>c.id)
    if is_word(what, b"getname"):
        return emit_bulk(out, c.name, c.name_size) if c.name_size else emit_nil(out, c.protocol)
    if is_word(what, b"setname"):
        return emit_simple(out, b"OK") if set_name(c, &arguments[2]) else True
    if is_word(what, b"list"):
        return list_clients(s, c, arguments, count)
    if is_word(what, b"kill"):
        return kill_clients(s, c, arguments, count)
    if is_word(what, b"tracking"):
        return track(s, c, arguments, count)
    if is_word(what, b"caching"):
        return put_text(out, choose_caching(c, &arguments[2]))
    if is_word(what, b"pause"):
        return pause(s, c, arguments, count)
    if is_word(what, b"unpause"):
        return unpause(s, c)
    if is_word(what, b"reply"):
        return reply_or_not(c, &arguments[2])
    if is_word(what, b"unblock"):
        return unblock(s, c, arguments, count)
    if is_word(what, b"info"):
        return describe_client(c)
    if is_word(what, b"getredir"):
        return emit_integer(out, redirect_of(c))
    if is_word(what, b"trackinginfo"):
        return tracking_info(c)
    if is_word(what, b"setinfo"):
        return set_library(c, &arguments[2], &arguments[3])
    if not is_on_or_off(&arguments[2]):
        return error(out, b"ERR syntax error")
    if is_word(what, b"no-touch"):
        c.no_touch = is_word(&arguments[2], b"on")
    return emit_simple(out, b"OK")
