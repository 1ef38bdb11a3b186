"""Checks a command's name and arity, runs it, and undoes an atomic write that could not finish."""

from libc.stdint cimport int64_t, uint32_t
from libc.stdio cimport snprintf
from libc.stdlib cimport free, malloc
from libc.string cimport strlen

from tenure._net.resp cimport emit_error
from tenure._redis.call cimport FLAG_GROWS, FLAG_MANY, FLAG_SESSION, reply_no_room
from tenure._redis.keyspace_events cimport announce_command
from tenure._redis.table cimport arity_fits, command_of
from tenure._store.store cimport store_atomic_write, store_is_full, store_undo
from tenure._store.versions cimport Savepoint

cdef enum:
    SHOWN_BYTES = 128           # how much of a request an error message quotes


# ------------------------------------------------------------------------------------------------------------- checks

cdef uint32_t shown(char* text, uint32_t at, const char* bytes, uint32_t size) noexcept nogil:
    """Up to the first zero byte."""
    cdef uint32_t i = 0
    while i < size and bytes[i] != 0:
        text[at + i] = bytes[i]
        i += 1
    return at + i


cdef void refuse_unknown(const Key* arguments, uint32_t count, Vec[char]* reply) noexcept nogil:
    """Reply with Redis's error, quoting only the beginning of the request."""
    cdef char text[512]
    cdef uint32_t size = 0, begun, i
    size = shown(text, size, b"ERR unknown command '", 21)
    size = shown(text, size, arguments[0].bytes, min(arguments[0].size, <uint32_t>SHOWN_BYTES))
    size = shown(text, size, b"', with args beginning with: ", 29)
    begun = size
    for i in range(1, count):
        if size - begun >= SHOWN_BYTES:
            break
        size = shown(text, size, b"'", 1)
        size = shown(text, size, arguments[i].bytes, min(arguments[i].size, SHOWN_BYTES - (size - 1 - begun)))
        size = shown(text, size, b"' ", 2)
    emit_error(reply, text, size)


cdef void refuse_subcommand(const char* container, Key word, Vec[char]* reply) noexcept nogil:
    cdef char text[512]
    cdef uint32_t size = shown(text, 0, b"ERR unknown subcommand '", 24), i
    size = shown(text, size, word.bytes, min(word.size, <uint32_t>SHOWN_BYTES))
    size = shown(text, size, b"'. Try ", 7)
    for i in range(<uint32_t>strlen(container)):
        text[size] = container[i] - 32      # names are lower-case letters
        size += 1
    emit_error(reply, text, shown(text, size, b" HELP.", 6))


cdef const Command* check_request(const Key* arguments, uint32_t count, Vec[char]* reply) noexcept nogil:
    cdef const Command* command = command_of(arguments, count)
    cdef char text[160]
    if command == NULL:
        refuse_unknown(arguments, count, reply)
    elif count > 1 and command.run == NULL and not command.flags & FLAG_SESSION:
        refuse_subcommand(command.name, arguments[1], reply)
        return NULL
    elif not arity_fits(command, count):
        snprintf(text, sizeof(text), b"ERR wrong number of arguments for '%s' command", command.name)
        emit_error(reply, text, strlen(text))
        return NULL
    return command


# ---------------------------------------------------------------------------------------------------------- execution

cdef bint execute_read(Call* c, const char* base, const Root* root, int64_t now_ms) noexcept nogil:
    cdef size_t before = c.reply.size
    c.store = NULL
    c.base = base
    c.root = root
    c.now_ms = now_ms
    c.undecided = c.full = c.lost = c.undone = False
    c.resume = NULL
    c.command.run(c)
    if c.undecided:
        c.reply.size = before
    return not c.undecided


cdef void end_atomic_write(Call* c, size_t before, const Savepoint* savepoint) noexcept nogil:
    """`savepoint`: null when one change that finds no room leaves nothing behind."""
    if c.store.head.changed.size and not c.undone:
        announce_command(c)
    if savepoint != NULL and (c.full or c.undone):
        store_undo(c.store, savepoint)
    if c.full:
        c.reply.size = before
        c.full = not reply_no_room(c)


cdef bint keep_savepoint(Call* c, const Savepoint* savepoint) noexcept nogil:
    c.before = <Savepoint*>malloc(sizeof(Savepoint))
    if c.before != NULL:
        c.before[0] = savepoint[0]
    return c.before != NULL


cdef void execute_atomic_write(Call* c, Store* store, int64_t now_ms) noexcept nogil:
    cdef size_t before = c.reply.size
    cdef Savepoint savepoint
    cdef bint many = (c.command.flags & FLAG_MANY) != 0 or store.head.event_flags != 0      # an event needs room, too
    c.store = store
    c.base = store.versions.base
    c.root = &store.versions.head
    c.reads = store.reads
    c.undecided = c.full = c.lost = c.undone = False
    c.resume = NULL
    store_atomic_write(store, now_ms, &savepoint if many else NULL)
    store.head.too_large = 0
    c.now_ms = store.head.now_ms
    if c.command.flags & FLAG_GROWS and store_is_full(store):
        c.full = True
    else:
        c.command.run(c)
    if c.resume != NULL:
        if keep_savepoint(c, &savepoint):
            return
        c.resume(c, True)
    end_atomic_write(c, before, &savepoint if many else NULL)


cdef void resume_atomic_write(Call* c, bint give_up) noexcept nogil:
    cdef size_t before = c.reply.size
    c.resume(c, give_up)
    if c.resume == NULL:
        end_atomic_write(c, before, c.before)
        free(c.before)
        c.before = NULL
