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
    resume_atomic_write,
)
from tenure._redis.scripting.compiled cimport busy_with
from tenure._redis.users.compiled cimport (
    ALLOWED, REFUSAL_BYTES, REFUSED_COMMAND, Refusal, User, line_is_free, line_of, tell_refusal, user_may, user_read,
    user_release, users_in,
)
from tenure._store.compiled cimport LANGUAGE_REDIS, Language, add_language
from tenure._store.state.compiled cimport (
    Store, collect_fields_of, expired_fields_count, field_ends_find, store_atomic_write, store_key, store_undo, swap_version,
)
from tenure._store.tree.compiled cimport (
    NUMBER_BYTES, OWN_DATABASE, Item, Key, Reader, Root, Savepoint, number_bytes, put_bytes, put_number, take_bytes,
    take_number,
)

cdef enum:
    FEW_ARGUMENTS = 16          # this many fit without an allocation
    IS_TRANSACTION = 0x80
    IS_WATCH = 0x40
    PART_REPLY = 0
    PART_COMMAND = 1
    MAX_ANSWER = 32 << 20      # the limit of a reply in bytes, unless the largest allowed value is larger
    ANSWER_HEAD = 1 << 16       # added to that limit for the framing of a reply or a dump

cdef const char* ABORTED
ABORTED = b"EXECABORT Transaction discarded because of: "


cdef uint64_t request_size(uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    """The size of the buffer that `request_write` needs."""
    cdef uint64_t size = 2 + number_bytes(database) + number_bytes(count)
    cdef uint32_t i
    for i in range(count):
        size += number_bytes(arguments[i].size) + arguments[i].size
    return size


cdef bint request_write(
        char* into, size_t size, int32_t protocol, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    """Like `request_new`, for a caller with its own buffer. Returns False if `size` is not the request's size."""
    cdef Vec[char] out
    cdef uint32_t i
    out.borrow(into, size)
    out.put_byte(LANGUAGE_REDIS)
    out.put_byte(<char>protocol)
    put_number(&out, database)
    put_number(&out, count)
    for i in range(count):
        put_bytes(&out, arguments[i])
    return out.is_filled()


cdef Blob* request_new(int32_t protocol, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    cdef Blob* request = blob_new(NULL, request_size(database, arguments, count))
    if request != NULL and not request_write(request.bytes(), request.size, protocol, database, arguments, count):
        blob_release(request)
        return NULL
    return request


cdef Blob* watch_new(uint32_t database, const Key* keys, uint32_t count) noexcept nogil:
    cdef Blob* request = request_new(IS_WATCH, database, keys, count)
    return request


# ------------------------------------------------------------------------------------------------------- transactions

cdef bint put_watched(Vec[char]* out, uint32_t database, Key key, uint64_t version) noexcept nogil:
    """Appends a watched key to a transaction's buffer. False if out of memory."""
    if not out.reserve(out.size + key.size + 3 * NUMBER_BYTES):
        return False
    put_number(out, database)
    put_bytes(out, key)
    put_number(out, version)
    return not out.failed


cdef bint put_reply_part(Vec[char]* out, const char* reply, size_t size) noexcept nogil:
    cdef Key bytes
    if size > UINT32_MAX or not out.reserve(out.size + size + 2 * NUMBER_BYTES):
        return False
    bytes.bytes = reply
    bytes.size = <uint32_t>size
    put_number(out, PART_REPLY)
    put_bytes(out, bytes)
    return not out.failed


cdef bint put_command_part(Vec[char]* out, uint32_t database, const Key* arguments, uint32_t count) noexcept nogil:
    cdef size_t needed = 3 * NUMBER_BYTES
    cdef uint32_t i
    for i in range(count):
        needed += arguments[i].size + NUMBER_BYTES
    if not out.reserve(out.size + needed):
        return False
    put_number(out, PART_COMMAND)
    put_number(out, database)
    put_number(out, count)
    for i in range(count):
        put_bytes(out, arguments[i])
    return not out.failed


cdef Blob* transaction_new(
        int32_t protocol, const Vec[char]* watched, uint32_t watched_count, const Vec[char]* parts,
        uint32_t parts_count) noexcept nogil:
    cdef uint64_t size = 2 + number_bytes(watched_count) + number_bytes(parts_count) + watched.size + parts.size
    cdef Vec[char] out
    cdef Blob* request = blob_begin(&out, size)
    if request == NULL:
        return NULL
    out.put_byte(LANGUAGE_REDIS)
    out.put_byte(<char>(protocol | IS_TRANSACTION))
    put_number(&out, watched_count)
    put_number(&out, parts_count)
    out.put(watched.data, watched.size)
    out.put(parts.data, parts.size)
    return blob_finish(request, &out)


# --------------------------------------------------------------------------------------------------------- evaluating

cdef struct Arguments:
    Key few[FEW_ARGUMENTS]
    Key* all                    # points to `few`, or to an allocated array
    uint32_t count

cdef struct Running:
    # The state of a request in progress.
    Call c
    Arguments arguments         # the current command's arguments
    bint is_transaction
    Reader r                    # for a transaction: the remaining parts
    uint64_t left               # for a transaction: the number of remaining parts
    Savepoint before            # for a transaction: the savepoint before its first command
    size_t write_begins_at              # for a transaction: the offset at which its effects begin in the log entry


cdef int take_command(Reader* r, Arguments* into, uint32_t* database) noexcept nogil:
    """Parse a command. After EVALUATION_DONE, the caller must call `arguments_release`."""
    cdef uint64_t number = take_number(r), count = take_number(r)
    into.all = into.few
    if r.bad or count == 0 or count > <uint64_t>(r.end - r.at) or number >= OWN_DATABASE:
        return EVALUATION_MALFORMED
    if count > FEW_ARGUMENTS:
        into.all = <Key*>malloc(count * sizeof(Key))
        if into.all == NULL:
            return EVALUATION_NO_MEMORY
    for i in range(count):
        into.all[i] = take_bytes(r)
    into.count = <uint32_t>count
    database[0] = <uint32_t>number
    if r.bad:
        arguments_release(into)
        return EVALUATION_MALFORMED
    return EVALUATION_DONE


cdef bint is_mark(Key word) noexcept nogil:
    return equals_literal(word.bytes, word.size, b"tenure.as")


cdef Key take_command_name(Reader* r, uint64_t* count) noexcept nogil:
    """Reads a `command` up to its name, past a prefix `tenure.as USER`. `count` receives the number of arguments without
    the prefix.
    """
    cdef Key name
    take_number(r)                          # the database
    count[0] = take_number(r)
    name = take_bytes(r)
    if count[0] > 2 and is_mark(name):
        count[0] -= 2
        take_bytes(r)
        name = take_bytes(r)
    return name


cdef bint forbidden(Call* c, const char* base, const Root* root) noexcept nogil:
    """Whether the user may not run the command; if so, reply with the error.

    The leader checks the current permissions, because those on the client's member may be out of date.
    """
    cdef char text[REFUSAL_BYTES]
    cdef Refusal why = REFUSED_COMMAND
    cdef uint64_t version
    cdef uint32_t at
    cdef Key line = line_of(users_in(base, root, &version), c.for_user)
    cdef User u
    if line_is_free(line):
        c.for_user.size = 0
        return False
    memset(&u, 0, sizeof(u))
    if line.size and user_read(&u, line):
        why = user_may(&u, c.command, c.arguments, c.count, &at)
    user_release(&u)
    if why != ALLOWED:
        tell_refusal(why, c.command, text)
        reply_error(c, text)
    return why != ALLOWED


cdef const Command* take_words(Call* c, const char* base, const Root* root, Arguments* a) noexcept nogil:
    """Find the command, or reply with an error and return null. The prefix `tenure.as USER` runs it as that user."""
    cdef uint32_t skipped = 2 if a.count > 2 and is_mark(a.all[0]) else 0
    c.for_user = a.all[1] if skipped else a.all[0]
    c.for_user.size = c.for_user.size if skipped else 0
    c.arguments = a.all + skipped
    c.count = a.count - skipped
    c.command = check_request(c.arguments, c.count, c.reply)
    if c.command != NULL and skipped and forbidden(c, base, root):
        c.command = NULL
    return c.command


cdef void arguments_release(Arguments* arguments) noexcept nogil:
    if arguments.all != arguments.few:
        free(arguments.all)


cdef bint keep_running(Store* store, const Running* running) noexcept nogil:
    """Save the paused request for `resume_request`. If out of memory, abort its command and return False."""
    cdef Running* kept = <Running*>malloc(sizeof(Running))
    if kept == NULL:
        resume_atomic_write(<Call*>&running.c, True)
        return False
    kept[0] = running[0]
    if running.arguments.all == running.arguments.few:
        kept.arguments.all = kept.arguments.few
    kept.c.arguments = kept.arguments.all + (running.c.arguments - running.arguments.all)
    store.paused = kept
    return True


cdef int end_command(Running* running) noexcept nogil:
    cdef Call* c = &running.c
    if c.blocked:
        c.reply.clear()
    elif c.lost:
        c.reply.clear()
        reply_error(c, b"ERR the command was executed, but there is no memory for its reply")
    arguments_release(&running.arguments)
    if c.blocked:
        return EVALUATION_BLOCKED
    return EVALUATION_DONE if c.reply.size else EVALUATION_MALFORMED


cdef int evaluate_command(
        Store* store, uint64_t ticket, Reader* r, int32_t protocol, int64_t now_ms, Vec[char]* answer) noexcept nogil:
    cdef Running running
    cdef Call* c = &running.c
    cdef int code
    memset(c, 0, sizeof(Call))
    running.is_transaction = False
    code = take_command(r, &running.arguments, &c.database)
    if code != EVALUATION_DONE:
        return code
    c.reply = answer
    take_words(c, store.versions.base, &store.versions.head, &running.arguments)
    if r.at != r.end or (c.command != NULL and c.command.run == NULL):
        answer.clear()          # a session command, or more than one command
    elif c.command != NULL:
        c.protocol = protocol
        c.ticket = ticket
        c.pausable = True
        execute_atomic_write(c, store, now_ms)
        if c.resume != NULL and keep_running(store, &running):
            return EVALUATION_PAUSED
    return end_command(&running)


# ------------------------------------------------------------------------------------------ evaluating transactions

cdef uint64_t watched_version(Store* store, uint32_t database, Key key, bint* ok) noexcept nogil:
    """A number that changes when the key changes or one of its fields expires. `store_key` sets `ok`."""
    cdef const Item* item = store_key(store, database, key, ok)
    if item == NULL:
        return 0
    cdef const Item* ends = field_ends_find(store.versions.base, &store.versions.head, database, key)
    cdef uint64_t version = max(item.birth, swap_version(store.versions.base, &store.versions.head, database))
    # The large odd multiplier keeps the sum from colliding with a later version of the key.
    return version + expired_fields_count(store.versions.base, ends, store.head.now_ms) * 0x9E3779B97F4A7C15ULL


cdef int unchanged(Store* store, Reader* r, uint64_t count, bint* same) noexcept nogil:
    """Set `same` to whether no watched key has changed. Returns an EVALUATION_ code."""
    cdef uint64_t database, version
    cdef bint fits
    cdef Key key
    same[0] = True
    for _ in range(count):
        database = take_number(r)
        key = take_bytes(r)
        version = take_number(r)
        if r.bad or database >= OWN_DATABASE:
            return EVALUATION_MALFORMED
        same[0] = same[0] and version == watched_version(store, <uint32_t>database, key, &fits) and fits
    return EVALUATION_DONE


cdef int execute_part(Running* t) noexcept nogil:
    """Run one command of a transaction. The command can be undone without undoing the earlier ones."""
    cdef Call* c = &t.c
    cdef bint lost = c.lost
    cdef int code = take_command(&t.r, &t.arguments, &c.database)
    if code != EVALUATION_DONE:
        return code
    take_words(c, c.store.versions.base, &c.store.versions.head, &t.arguments)
    if c.command != NULL and c.command.run != NULL:
        execute_atomic_write(c, c.store, c.now_ms)
        if c.resume != NULL and (c.store.paused == t or keep_running(c.store, t)):
            return EVALUATION_PAUSED
        c.lost = c.lost or lost
    arguments_release(&t.arguments)
    return EVALUATION_DONE if c.command == NULL or c.command.run != NULL else EVALUATION_MALFORMED


cdef int execute_parts(Running* t) noexcept nogil:
    cdef int code = EVALUATION_DONE
    cdef uint64_t kind
    cdef Key reply
    while t.left and code == EVALUATION_DONE and not t.c.full:
        t.left -= 1
        kind = take_number(&t.r)
        if kind == PART_REPLY and not t.r.bad:
            reply = take_bytes(&t.r)
            t.c.lost = not emit_raw(t.c.reply, reply.bytes, reply.size) or t.c.lost
        elif kind == PART_COMMAND:
            code = execute_part(t)
        else:
            code = EVALUATION_MALFORMED
    if code == EVALUATION_PAUSED:
        return code
    return EVALUATION_MALFORMED if t.r.bad or (code == EVALUATION_DONE and not t.c.full and t.r.at != t.r.end) else code


cdef int end_transaction(Running* t, int code) noexcept nogil:
    cdef Call* c = &t.c
    c.store.write_begins_at = t.write_begins_at
    if code != EVALUATION_DONE or c.full or c.lost:
        store_undo(c.store, &t.before)
        c.reply.clear()
    if code == EVALUATION_DONE and c.full:
        reply_error(c, b"OOM command not allowed when used memory > 'maxmemory'.")
    elif code == EVALUATION_DONE and c.lost:
        return EVALUATION_NO_MEMORY
    return code


cdef int evaluate_transaction(Store* store, Reader* r, int32_t protocol, int64_t now_ms, Vec[char]* answer) noexcept nogil:
    """Run a transaction. Its commands share one log entry, so a reader sees all of their changes or none.

    As in Redis, a command that replies with an error does not undo the others.
    """
    cdef uint64_t watched = take_number(r), count = take_number(r)
    cdef Running t
    cdef Call* c = &t.c
    cdef bint same = True
    cdef int code
    memset(c, 0, sizeof(Call))
    store_atomic_write(store, now_ms, &t.before)
    t.is_transaction = True
    t.write_begins_at = store.write_begins_at
    c.store = store
    c.now_ms = store.head.now_ms
    c.protocol = protocol
    c.reply = answer
    c.pausable = True
    code = unchanged(store, r, watched, &same)
    if code == EVALUATION_DONE and not same:
        reply_nil_array(c)
        return EVALUATION_DONE
    if code == EVALUATION_DONE:
        t.r = r[0]
        t.left = count
        reply_array(c, count)
        code = execute_parts(&t)
    return code if code == EVALUATION_PAUSED else end_transaction(&t, code)


cdef int that_travels(const Store* store, int code, Vec[char]* answer) noexcept nogil:
    """Replace an oversized reply with an error, because a reply must reach a follower in one message."""
    cdef const char* refusal = b"-ERR the command was executed, but its reply is too large: ask for less at once\r\n"
    if code == EVALUATION_DONE and answer.size > max(<uint64_t>MAX_ANSWER, store.head.max_value_size) + ANSWER_HEAD:
        answer.clear()
        emit_raw(answer, refusal, strlen(refusal))
    return code


# ----------------------------------------------------------------------------------------------------- paused requests

cdef int resume_request(Store* store, Vec[char]* answer, bint give_up) noexcept nogil:
    cdef Running* running = <Running*>store.paused
    cdef Call* c = &running.c
    cdef bint lost = c.lost
    cdef int code = EVALUATION_DONE
    c.reply = answer
    resume_atomic_write(c, give_up)
    if c.resume != NULL:
        return EVALUATION_PAUSED
    if running.is_transaction:
        c.lost = c.lost or lost
        arguments_release(&running.arguments)
        code = <int>EVALUATION_NO_MEMORY if give_up else execute_parts(running)     # any failure code will do
        if code == EVALUATION_PAUSED:
            return code
        code = end_transaction(running, code)
    else:
        code = end_command(running)
    store.paused = NULL
    free(running)
    return that_travels(store, code, answer)


cdef bint run_while_paused(const Call* paused, Reader* r, int32_t protocol, Vec[char]* answer) noexcept nogil:
    """Run a command that is allowed while another request is paused."""
    cdef Arguments arguments
    cdef Call c
    cdef bint may = False
    memset(&c, 0, sizeof(c))
    if take_command(r, &arguments, &c.database) != EVALUATION_DONE:
        return False
    c.reply = answer
    if take_words(&c, paused.base, paused.root, &arguments) != NULL and c.command.flags & FLAG_WHILE_PAUSED:
        may = True
        c.base = paused.base
        c.root = paused.root
        c.now_ms = paused.now_ms
        c.protocol = protocol
        c.reply = answer
        c.paused_call = <Call*>paused
        c.command.run(&c)
    arguments_release(&arguments)
    return may and not c.lost


cdef bint answer_while_paused(Store* store, const char* request, uint32_t size, Vec[char]* answer) noexcept nogil:
    cdef const Running* running = <Running*>store.paused
    cdef const char* busy
    cdef Reader r
    if running == NULL or size < 2:
        return False
    r.at = request + 2
    r.end = request + size
    r.bad = False
    if not request[1] & (IS_WATCH | IS_TRANSACTION) and run_while_paused(&running.c, &r, request[1], answer):
        return True
    answer.clear()
    busy = busy_with(&running.c)
    if busy == NULL:
        return False
    return append_literal(answer, b"-") and (
        not request[1] & IS_TRANSACTION or emit_raw(answer, ABORTED, strlen(ABORTED))) and emit_raw(
            answer, busy, strlen(busy)) and append_literal(answer, b"\r\n")


cdef int tell_versions(Store* store, Reader* r, int64_t now_ms, Vec[char]* answer) noexcept nogil:
    """Answer a WATCH with the versions of its keys."""
    cdef uint64_t database = take_number(r), count = take_number(r)
    cdef uint64_t version
    cdef bint fits
    cdef Key key
    store_atomic_write(store, now_ms, NULL)
    for _ in range(count):
        key = take_bytes(r)
        if r.bad or database >= OWN_DATABASE:
            return EVALUATION_MALFORMED
        collect_fields_of(store, <uint32_t>database, key)       # otherwise, removing the expired fields later would abort EXEC
        version = watched_version(store, <uint32_t>database, key, &fits)
        if not fits or not put_watched(answer, <uint32_t>database, key, version):
            return EVALUATION_NO_MEMORY
    return EVALUATION_DONE


cdef int evaluate_request(
        Store* store, uint64_t ticket, const char* request, uint32_t size, int64_t now_ms, Vec[char]* answer) noexcept nogil:
    cdef Reader r
    cdef int32_t protocol
    if size < 2:
        return EVALUATION_MALFORMED
    r.at = request + 2
    r.end = request + size
    r.bad = False
    protocol = 3 if request[1] & 0x3F == 3 else 2
    if request[1] & IS_WATCH:
        return tell_versions(store, &r, now_ms, answer)
    if request[1] & IS_TRANSACTION:
        return that_travels(store, evaluate_transaction(store, &r, protocol, now_ms, answer), answer)
    return that_travels(store, evaluate_command(store, ticket, &r, protocol, now_ms, answer), answer)


cdef Language language
memset(&language, 0, sizeof(language))
language.evaluate = evaluate_request
language.resume = resume_request
language.while_paused = answer_while_paused
add_language(LANGUAGE_REDIS, &language)
