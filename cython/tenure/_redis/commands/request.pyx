"""Builds and evaluates Redis requests. Importing the folder's module registers their language with the store."""

from libc.stdint cimport UINT32_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memset, strlen

from tenure._core.blob cimport Blob, blob_begin, blob_finish, blob_new, blob_release
from tenure._core.evaluation cimport (
    EVALUATION_BLOCKED, EVALUATION_DONE, EVALUATION_MALFORMED, EVALUATION_NO_MEMORY, EVALUATION_PAUSED,
)
from tenure._core.literals cimport append_literal, equals_literal
from tenure._core.vec cimport Vec
from tenure._net.compiled cimport emit_raw
from tenure._redis.compiled cimport (
    FLAG_WHILE_PAUSED, Call, Command, check_request, execute_atomic_write, reply_array, reply_error, reply_nil_array,
    reply_no_space, resume_atomic_write,
)
from tenure._redis.scripting.compiled cimport busy_error
from tenure._redis.users.compiled cimport (
    ALLOWED, REFUSAL_BYTES, REFUSED_COMMAND, Refusal, User, check_permission, find_user_line, format_refusal,
    line_is_unrestricted, read_user_lines, user_read, user_release,
)
from tenure._store.compiled cimport LANGUAGE_REDIS, Language, add_language
from tenure._store.state.compiled cimport (
    Store, collect_expired_fields, expired_fields_count, field_expiries_find, find_claim, last_change_version,
    store_begin_write, store_find_key, store_meet_claim, store_undo, swap_version,
)
from tenure._store.tree.compiled cimport (
    INTERNAL_DATABASE, MAX_VARINT_BYTES, Item, Key, Reader, Root, Savepoint, decode_bytes, decode_varint, put_bytes,
    put_varint, varint_bytes,
)

cdef enum:
    INLINE_ARGUMENTS = 16               # this many fit without an allocation
    IS_TRANSACTION = 0x80
    IS_WATCH = 0x40
    PART_REPLY = 0
    PART_COMMAND = 1
    MAX_LEADER_REPLY_BYTES = 32 << 20   # the limit of a reply in bytes, unless the largest allowed value is larger
    REPLY_FRAMING_BYTES = 1 << 16       # added to that limit for the framing of a reply or a dump

cdef const char* ABORTED
ABORTED = b"EXECABORT Transaction discarded because of: "


cdef uint64_t request_size(uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    """The size of the buffer that `request_write` needs."""
    cdef uint64_t size = 2 + varint_bytes(database) + varint_bytes(count)
    cdef uint32_t i
    for i in range(count):
        size += varint_bytes(arguments[i].size) + arguments[i].size
    return size


cdef bint request_write(
        char* into, size_t size, int32_t protocol, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    """Like `request_new`, for a caller with its own buffer. Returns False if `size` is not the request's size."""
    cdef Vec[char] out
    cdef uint32_t i
    out.borrow(into, size)
    out.put_byte(LANGUAGE_REDIS)
    out.put_byte(<char>protocol)
    put_varint(&out, database)
    put_varint(&out, count)
    for i in range(count):
        put_bytes(&out, arguments[i])
    return out.is_filled()


cdef Blob* request_new(int32_t protocol, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Blob* request = blob_new(NULL, request_size(database, arguments, count))
    if request != NULL and not request_write(request.bytes(), request.size, protocol, database, arguments, count):
        blob_release(request)
        return NULL
    return request


cdef Blob* watch_request_new(uint32_t database, const Key* keys, uint32_t count) noexcept nogil:
    cdef Blob* request = request_new(IS_WATCH, database, keys, count)
    return request


# ------------------------------------------------------------------------------------------------------- transactions

cdef bint put_watched_key(Vec[char]* out, uint32_t database, Key key, uint64_t version) noexcept nogil:
    """Appends a watched key to a transaction's buffer. False if out of memory."""
    if not out.reserve(out.size + key.size + 3 * MAX_VARINT_BYTES):
        return False
    put_varint(out, database)
    put_bytes(out, key)
    put_varint(out, version)
    return not out.failed


cdef bint put_reply_part(Vec[char]* out, const char* reply, size_t size) noexcept nogil:
    cdef Key bytes
    if size > UINT32_MAX or not out.reserve(out.size + size + 2 * MAX_VARINT_BYTES):
        return False
    bytes.bytes = reply
    bytes.size = <uint32_t>size
    put_varint(out, PART_REPLY)
    put_bytes(out, bytes)
    return not out.failed


cdef bint put_command_part(Vec[char]* out, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    cdef size_t needed = 3 * MAX_VARINT_BYTES
    cdef uint32_t i
    for i in range(count):
        needed += arguments[i].size + MAX_VARINT_BYTES
    if not out.reserve(out.size + needed):
        return False
    put_varint(out, PART_COMMAND)
    put_varint(out, database)
    put_varint(out, count)
    for i in range(count):
        put_bytes(out, arguments[i])
    return not out.failed


cdef Blob* transaction_new(
        int32_t protocol, const Vec[char]* watched, uint32_t watched_count, const Vec[char]* parts,
        uint32_t parts_count) noexcept nogil:
    cdef uint64_t size = 2 + varint_bytes(watched_count) + varint_bytes(parts_count) + watched.size + parts.size
    cdef Vec[char] out
    cdef Blob* request = blob_begin(&out, size)
    if request == NULL:
        return NULL
    out.put_byte(LANGUAGE_REDIS)
    out.put_byte(<char>(protocol | IS_TRANSACTION))
    put_varint(&out, watched_count)
    put_varint(&out, parts_count)
    out.put(watched.data, watched.size)
    out.put(parts.data, parts.size)
    return blob_finish(request, &out)


# --------------------------------------------------------------------------------------------------------- evaluating

cdef struct Arguments:
    Key inline_storage[INLINE_ARGUMENTS]
    Key* items                  # points to `inline_storage`, or to an allocated array
    uint32_t count

cdef struct RunningRequest:
    # The state of a request in progress.
    Call call
    Arguments arguments         # the current command's arguments
    bint is_transaction
    Reader reader               # for a transaction: the remaining parts
    uint64_t remaining_parts    # for a transaction: the number of remaining parts
    Savepoint savepoint         # for a transaction: the savepoint before its first command
    size_t write_offset         # for a transaction: the offset at which its effects begin in the log entry


cdef int decode_command_arguments(Reader* r, Arguments* into, uint32_t* database) noexcept nogil:
    """Parse a command. After EVALUATION_DONE, the caller must call `arguments_release`."""
    cdef uint64_t number = decode_varint(r), count = decode_varint(r)
    into.items = into.inline_storage
    if r.failed or count == 0 or count > <uint64_t>(r.end - r.at) or number >= INTERNAL_DATABASE:
        return EVALUATION_MALFORMED
    if count > INLINE_ARGUMENTS:
        into.items = <Key*>malloc(count * sizeof(Key))
        if into.items == NULL:
            return EVALUATION_NO_MEMORY
    for i in range(count):
        into.items[i] = decode_bytes(r)
    into.count = <uint32_t>count
    database[0] = <uint32_t>number
    if r.failed:
        arguments_release(into)
        return EVALUATION_MALFORMED
    return EVALUATION_DONE


cdef bint is_user_prefix(Key word) noexcept nogil:
    return equals_literal(word.bytes, word.size, b"tenure.as")


cdef Key decode_command_name(Reader* r, uint64_t* count) noexcept nogil:
    """Reads a `command` up to its name, past a prefix `tenure.as USER`. `count` receives the number of arguments without
    the prefix.
    """
    cdef Key name
    decode_varint(r)                        # the database
    count[0] = decode_varint(r)
    name = decode_bytes(r)
    if count[0] > 2 and is_user_prefix(name):
        count[0] -= 2
        decode_bytes(r)
        name = decode_bytes(r)
    return name


cdef bint refuse_if_forbidden(Call* c, const char* base, const Root* root) noexcept nogil:
    """Whether the user may not run the command; if so, reply with the error.

    The leader checks the current permissions, because those on the client's member may be out of date.
    """
    cdef char text[REFUSAL_BYTES]
    cdef Refusal why = REFUSED_COMMAND
    cdef uint64_t version
    cdef uint32_t at
    cdef Key line = find_user_line(read_user_lines(base, root, &version), c.acl_user)
    cdef User u
    if line_is_unrestricted(line):
        c.acl_user.size = 0
        return False
    memset(&u, 0, sizeof(u))
    if line.size and user_read(&u, line):
        why = check_permission(&u, c.command, c.arguments, c.count, &at)
    user_release(&u)
    if why != ALLOWED:
        format_refusal(why, c.command, text)
        reply_error(c, text)
    return why != ALLOWED


cdef const Command* resolve_command(Call* c, const char* base, const Root* root, Arguments* a) noexcept nogil:
    """Find the command, or reply with an error and return null. The prefix `tenure.as USER` runs it as that user."""
    cdef uint32_t skipped = 2 if a.count > 2 and is_user_prefix(a.items[0]) else 0
    c.acl_user = a.items[1] if skipped else a.items[0]
    c.acl_user.size = c.acl_user.size if skipped else 0
    c.arguments = a.items + skipped
    c.count = a.count - skipped
    c.command = check_request(c.arguments, c.count, c.reply)
    if c.command != NULL and skipped and refuse_if_forbidden(c, base, root):
        c.command = NULL
    return c.command


cdef void arguments_release(Arguments* arguments) noexcept nogil:
    if arguments.items != arguments.inline_storage:
        free(arguments.items)


cdef bint save_paused_request(Store* store, const RunningRequest* running) noexcept nogil:
    """Save the paused request for `resume_request`. If out of memory, abort its command and return False."""
    cdef RunningRequest* kept = <RunningRequest*>malloc(sizeof(RunningRequest))
    if kept == NULL:
        resume_atomic_write(<Call*>&running.call, True)
        return False
    kept[0] = running[0]
    if running.arguments.items == running.arguments.inline_storage:
        kept.arguments.items = kept.arguments.inline_storage
    kept.call.arguments = kept.arguments.items + (running.call.arguments - running.arguments.items)
    store.paused_state = kept
    return True


cdef int end_command(RunningRequest* running) noexcept nogil:
    cdef Call* c = &running.call
    if c.blocked:
        c.reply.clear()
    elif c.out_of_memory:
        c.reply.clear()
        reply_error(c, b"ERR the command was executed, but there is no memory for its reply")
    arguments_release(&running.arguments)
    if c.blocked:
        return EVALUATION_BLOCKED
    return EVALUATION_DONE if c.reply.size else EVALUATION_MALFORMED


cdef int evaluate_command(
        Store* store, uint64_t waiter_id, Reader* r, int32_t protocol, int64_t now_ms, Vec[char]* answer) noexcept nogil:
    cdef RunningRequest running
    cdef Call* c = &running.call
    cdef int code
    memset(c, 0, sizeof(Call))
    running.is_transaction = False
    code = decode_command_arguments(r, &running.arguments, &c.database)
    if code != EVALUATION_DONE:
        return code
    c.reply = answer
    resolve_command(c, store.versions.base, &store.versions.head, &running.arguments)
    if r.at != r.end or (c.command != NULL and c.command.run == NULL):
        answer.clear()          # a session command, or more than one command
    elif c.command != NULL:
        c.protocol = protocol
        c.waiter_id = waiter_id
        c.pausable = True
        execute_atomic_write(c, store, now_ms)
        if c.resume != NULL and save_paused_request(store, &running):
            return EVALUATION_PAUSED
    return end_command(&running)


# ------------------------------------------------------------------------------------------ evaluating transactions

cdef uint64_t watched_version(Store* store, uint32_t database, Key key, bint* ok) noexcept nogil:
    """A number that changes when the key changes or one of its fields expires. `store_find_key` sets `ok`."""
    if database == 0:
        store_meet_claim(store, find_claim(store.versions.base, &store.versions.head, key))
    cdef const Item* item = store_find_key(store, database, key, ok)
    if item == NULL:
        return 0
    cdef const Item* ends = field_expiries_find(store.versions.base, &store.versions.head, database, key)
    cdef uint64_t version = max(
        last_change_version(store.versions.base, &store.versions.head, database, item),
        swap_version(store.versions.base, &store.versions.head, database))
    # The large odd multiplier keeps the sum from colliding with a later version of the key.
    return version + expired_fields_count(store.versions.base, ends, store.head.now_ms) * 0x9E3779B97F4A7C15ULL


cdef int check_watched_keys(Store* store, Reader* r, uint64_t count, bint* same) noexcept nogil:
    """Set `same` to whether no watched key has changed. Returns an EVALUATION_ code."""
    cdef uint64_t database, version
    cdef bint fits
    cdef Key key
    same[0] = True
    for _ in range(count):
        database = decode_varint(r)
        key = decode_bytes(r)
        version = decode_varint(r)
        if r.failed or database >= INTERNAL_DATABASE:
            return EVALUATION_MALFORMED
        same[0] = same[0] and version == watched_version(store, <uint32_t>database, key, &fits) and fits
    return EVALUATION_DONE


cdef int execute_part(RunningRequest* t) noexcept nogil:
    """Run one command of a transaction. The command can be undone without undoing the earlier ones."""
    cdef Call* c = &t.call
    cdef bint lost = c.out_of_memory
    cdef int code = decode_command_arguments(&t.reader, &t.arguments, &c.database)
    if code != EVALUATION_DONE:
        return code
    resolve_command(c, c.store.versions.base, &c.store.versions.head, &t.arguments)
    if c.command != NULL and c.command.run != NULL:
        execute_atomic_write(c, c.store, c.now_ms)
        if c.resume != NULL and (c.store.paused_state == t or save_paused_request(c.store, t)):
            return EVALUATION_PAUSED
        c.out_of_memory = c.out_of_memory or lost
    arguments_release(&t.arguments)
    return EVALUATION_DONE if c.command == NULL or c.command.run != NULL else EVALUATION_MALFORMED


cdef int execute_parts(RunningRequest* t) noexcept nogil:
    cdef int code = EVALUATION_DONE
    cdef uint64_t kind
    cdef Key reply
    while t.remaining_parts and code == EVALUATION_DONE and not t.call.store_full:
        t.remaining_parts -= 1
        kind = decode_varint(&t.reader)
        if kind == PART_REPLY and not t.reader.failed:
            reply = decode_bytes(&t.reader)
            t.call.out_of_memory = not emit_raw(t.call.reply, reply.bytes, reply.size) or t.call.out_of_memory
        elif kind == PART_COMMAND:
            code = execute_part(t)
        else:
            code = EVALUATION_MALFORMED
    if code == EVALUATION_PAUSED:
        return code
    return (
        EVALUATION_MALFORMED
        if t.reader.failed or (code == EVALUATION_DONE and not t.call.store_full and t.reader.at != t.reader.end) else code)


cdef int end_transaction(RunningRequest* t, int code) noexcept nogil:
    cdef Call* c = &t.call
    c.store.write_offset = t.write_offset
    if code != EVALUATION_DONE or c.store_full or c.out_of_memory:
        store_undo(c.store, &t.savepoint)
        c.reply.clear()
    if code == EVALUATION_DONE and c.store_full:
        reply_no_space(c)
    elif code == EVALUATION_DONE and c.out_of_memory:
        return EVALUATION_NO_MEMORY
    return code


cdef int evaluate_transaction(Store* store, Reader* r, int32_t protocol, int64_t now_ms, Vec[char]* answer) noexcept nogil:
    """Run a transaction. Its commands share one log entry, so a reader sees all of their changes or none.

    As in Redis, a command that replies with an error does not undo the others.
    """
    cdef uint64_t watched = decode_varint(r), count = decode_varint(r)
    cdef RunningRequest t
    cdef Call* c = &t.call
    cdef bint same = True
    cdef int code
    memset(c, 0, sizeof(Call))
    store_begin_write(store, now_ms, &t.savepoint)
    t.is_transaction = True
    t.write_offset = store.write_offset
    c.store = store
    c.now_ms = store.head.now_ms
    c.protocol = protocol
    c.reply = answer
    c.pausable = True
    code = check_watched_keys(store, r, watched, &same)
    if code == EVALUATION_DONE and not same:
        reply_nil_array(c)
        return EVALUATION_DONE
    if code == EVALUATION_DONE:
        t.reader = r[0]
        t.remaining_parts = count
        reply_array(c, count)
        code = execute_parts(&t)
    return code if code == EVALUATION_PAUSED else end_transaction(&t, code)


cdef int limit_reply_size(const Store* store, int code, Vec[char]* answer) noexcept nogil:
    """Replace an oversized reply with an error, because a reply must reach a follower in one message."""
    cdef const char* refusal = b"-ERR the command was executed, but its reply is too large: ask for less at once\r\n"
    if (code == EVALUATION_DONE
            and answer.size > max(<uint64_t>MAX_LEADER_REPLY_BYTES, store.head.max_value_size) + REPLY_FRAMING_BYTES):
        answer.clear()
        emit_raw(answer, refusal, strlen(refusal))
    return code


# ----------------------------------------------------------------------------------------------------- paused requests

cdef int resume_request(Store* store, Vec[char]* answer, bint give_up) noexcept nogil:
    cdef RunningRequest* running = <RunningRequest*>store.paused_state
    cdef Call* c = &running.call
    cdef bint lost = c.out_of_memory
    cdef int code = EVALUATION_DONE
    c.reply = answer
    resume_atomic_write(c, give_up)
    if c.resume != NULL:
        return EVALUATION_PAUSED
    if running.is_transaction:
        c.out_of_memory = c.out_of_memory or lost
        arguments_release(&running.arguments)
        code = <int>EVALUATION_NO_MEMORY if give_up else execute_parts(running)     # any failure code will do
        if code == EVALUATION_PAUSED:
            return code
        code = end_transaction(running, code)
    else:
        code = end_command(running)
    store.paused_state = NULL
    free(running)
    return limit_reply_size(store, code, answer)


cdef bint run_while_paused(const Call* paused, Reader* r, int32_t protocol, Vec[char]* answer) noexcept nogil:
    """Run a command that is allowed while another request is paused."""
    cdef Arguments arguments
    cdef Call c
    cdef bint may = False
    memset(&c, 0, sizeof(c))
    if decode_command_arguments(r, &arguments, &c.database) != EVALUATION_DONE:
        return False
    c.reply = answer
    if resolve_command(&c, paused.base, paused.root, &arguments) != NULL and c.command.flags & FLAG_WHILE_PAUSED:
        may = True
        c.base = paused.base
        c.root = paused.root
        c.now_ms = paused.now_ms
        c.protocol = protocol
        c.reply = answer
        c.paused_call = <Call*>paused
        c.command.run(&c)
    arguments_release(&arguments)
    return may and not c.out_of_memory


cdef bint answer_while_paused(Store* store, const char* request, uint32_t size, Vec[char]* answer) noexcept nogil:
    cdef const RunningRequest* running = <RunningRequest*>store.paused_state
    cdef const char* busy
    cdef Reader r
    if running == NULL or size < 2:
        return False
    r.at = request + 2
    r.end = request + size
    r.failed = False
    if not request[1] & (IS_WATCH | IS_TRANSACTION) and run_while_paused(&running.call, &r, request[1], answer):
        return True
    answer.clear()
    busy = busy_error(&running.call)
    if busy == NULL:
        return False
    return append_literal(answer, b"-") and (
        not request[1] & IS_TRANSACTION or emit_raw(answer, ABORTED, strlen(ABORTED))) and emit_raw(
            answer, busy, strlen(busy)) and append_literal(answer, b"\r\n")


cdef int reply_watch_versions(Store* store, Reader* r, int64_t now_ms, Vec[char]* answer) noexcept nogil:
    """Answer a WATCH with the versions of its keys."""
    cdef uint64_t database = decode_varint(r), count = decode_varint(r)
    cdef uint64_t version
    cdef bint fits
    cdef Key key
    store_begin_write(store, now_ms, NULL)
    for _ in range(count):
        key = decode_bytes(r)
        if r.failed or database >= INTERNAL_DATABASE:
            return EVALUATION_MALFORMED
        collect_expired_fields(store, <uint32_t>database, key)  # otherwise, removing the expired fields later would abort EXEC
        version = watched_version(store, <uint32_t>database, key, &fits)
        if not fits or not put_watched_key(answer, <uint32_t>database, key, version):
            return EVALUATION_NO_MEMORY
    return EVALUATION_DONE


cdef int evaluate_request(
        Store* store, uint64_t waiter_id, const char* request, uint32_t size, int64_t now_ms, Vec[char]* answer) noexcept nogil:
    cdef Reader r
    cdef int32_t protocol
    if size < 2:
        return EVALUATION_MALFORMED
    r.at = request + 2
    r.end = request + size
    r.failed = False
    protocol = 3 if request[1] & 0x3F == 3 else 2
    if request[1] & IS_WATCH:
        return reply_watch_versions(store, &r, now_ms, answer)
    if request[1] & IS_TRANSACTION:
        return limit_reply_size(store, evaluate_transaction(store, &r, protocol, now_ms, answer), answer)
    return limit_reply_size(store, evaluate_command(store, waiter_id, &r, protocol, now_ms, answer), answer)


cdef Language language
memset(&language, 0, sizeof(language))
language.evaluate = evaluate_request
language.resume = resume_request
language.answer_while_paused = answer_while_paused
add_language(LANGUAGE_REDIS, &language)
