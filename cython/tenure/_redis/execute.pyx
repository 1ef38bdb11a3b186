"""Checks a command's name and arity, runs it, and undoes an atomic write that could not finish."""

from libc.stdint cimport int64_t, uint32_t
from libc.stdio cimport snprintf
from libc.stdlib cimport free, malloc
from libc.string cimport strlen

from tenure._net.compiled cimport emit_error
from tenure._store.state.compiled cimport store_atomic_write, store_is_full, store_undo
from tenure._store.tree.compiled cimport Savepoint

cdef enum:
    SHOWN_BYTES = 128           # how much of a request an error message quotes


# ------------------------------------------------------------------------------------------------------------- checks

cdef void show(Vec[char]* text, const char* bytes, size_t size=SHOWN_BYTES) noexcept nogil:
    """Append `bytes` to `text`, up to the first zero byte and at most SHOWN_BYTES."""
    cdef size_t i = 0
    while i < min(size, <size_t>SHOWN_BYTES) and bytes[i] != 0:
        i += 1
    text.put(bytes, i)


cdef void refuse_unknown(const Key* arguments, uint32_t count, Vec[char]* reply) noexcept nogil:
    """Reply with Redis's error, quoting only the beginning of the request."""
    cdef char memory[512]
    cdef Vec[char] text
    cdef size_t limit, i
    text.borrow(memory, sizeof(memory))
    show(&text, b"ERR unknown command '")
    show(&text, arguments[0].bytes, arguments[0].size)
    show(&text, b"', with args beginning with: ")
    limit = text.size + SHOWN_BYTES
    for i in range(1, count):
        if text.size >= limit:
            break
        show(&text, b"'")
        show(&text, arguments[i].bytes, min(<size_t>arguments[i].size, limit + 1 - text.size))
        show(&text, b"' ")
    emit_error(reply, text.data, text.size)


cdef void refuse_subcommand(const char* container, Key word, Vec[char]* reply) noexcept nogil:
    cdef char memory[512]
    cdef Vec[char] text
    cdef size_t i
    text.borrow(memory, sizeof(memory))
    show(&text, b"ERR unknown subcommand '")
    show(&text, word.bytes, word.size)
    show(&text, b"'. Try ")
    for i in range(strlen(container)):
        text.put_byte(container[i] - 32)    # names are lower-case letters
    show(&text, b" HELP.")
    emit_error(reply, text.data, text.size)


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
    """Publish the command's events, or undo the command if it failed.

    `savepoint` is null for a command with a single change, because a failed change leaves nothing to undo.
    """
    if c.store.head.changed.size and not c.undone:
        announce_command(c)
    if savepoint != NULL and (c.full or c.undone):
        store_undo(c.store, savepoint)
    if c.full:
        c.reply.size = before
        c.full = not reply_store_full(c)


cdef bint keep_savepoint(Call* c, const Savepoint* savepoint) noexcept nogil:
    c.before = <Savepoint*>malloc(sizeof(Savepoint))
    if c.before != NULL:
        c.before[0] = savepoint[0]
    return c.before != NULL


cdef void execute_atomic_write(Call* c, Store* store, int64_t now_ms) noexcept nogil:
    cdef size_t before = c.reply.size
    cdef Savepoint savepoint
    cdef bint many = (c.command.flags & FLAG_MANY) != 0 or store.head.event_flags != 0      # an event is a change too
    c.store = store
    c.base = store.versions.base
    c.root = &store.versions.head
    c.reads = store.reads
    c.share = store.share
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
