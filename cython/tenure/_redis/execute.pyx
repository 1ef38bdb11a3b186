"""Checks a command's name and arity, runs it, and undoes an atomic write that could not finish."""

from libc.stdint cimport int64_t, uint32_t
from libc.stdio cimport snprintf
from libc.stdlib cimport free, malloc
from libc.string cimport strlen

from tenure._net.compiled cimport emit_error
from tenure._store.state.compiled cimport store_admits_growth, store_begin_write, store_undo
from tenure._store.tree.compiled cimport Savepoint

cdef enum:
    MAX_QUOTED_BYTES = 128      # how much of a request an error message quotes


# ------------------------------------------------------------------------------------------------------------- checks

cdef void append_truncated(Vec[char]* text, const char* bytes, size_t size=MAX_QUOTED_BYTES) noexcept nogil:
    """Append `bytes` to `text`, up to the first zero byte and at most MAX_QUOTED_BYTES."""
    cdef size_t i = 0
    while i < min(size, <size_t>MAX_QUOTED_BYTES) and bytes[i] != 0:
        i += 1
    text.put(bytes, i)


cdef void refuse_unknown_command(const Key* arguments, uint32_t count, Vec[char]* reply) noexcept nogil:
    """Reply with Redis's error, quoting only the beginning of the request."""
    cdef char memory[512]
    cdef Vec[char] text
    cdef size_t limit, i
    text.borrow(memory, sizeof(memory))
    append_truncated(&text, b"ERR unknown command '")
    append_truncated(&text, arguments[0].bytes, arguments[0].size)
    append_truncated(&text, b"', with args beginning with: ")
    limit = text.size + MAX_QUOTED_BYTES
    for i in range(1, count):
        if text.size >= limit:
            break
        append_truncated(&text, b"'")
        append_truncated(&text, arguments[i].bytes, min(<size_t>arguments[i].size, limit + 1 - text.size))
        append_truncated(&text, b"' ")
    emit_error(reply, text.data, text.size)


cdef void refuse_unknown_subcommand(const char* container, Key word, Vec[char]* reply) noexcept nogil:
    cdef char memory[512]
    cdef Vec[char] text
    cdef size_t i
    text.borrow(memory, sizeof(memory))
    append_truncated(&text, b"ERR unknown subcommand '")
    append_truncated(&text, word.bytes, word.size)
    append_truncated(&text, b"'. Try ")
    for i in range(strlen(container)):
        text.put_byte(container[i] - 32)    # names are lower-case letters
    append_truncated(&text, b" HELP.")
    emit_error(reply, text.data, text.size)


cdef const Command* check_request(const Key* arguments, uint32_t count, Vec[char]* reply) noexcept nogil:
    cdef const Command* command = lookup_command(arguments, count)
    cdef char text[160]
    if command == NULL:
        refuse_unknown_command(arguments, count, reply)
    elif count > 1 and command.run == NULL and not command.flags & FLAG_SESSION:
        refuse_unknown_subcommand(command.name, arguments[1], reply)
        return NULL
    elif not has_valid_arity(command, count):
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
    c.undecided = c.store_full = c.out_of_memory = c.aborted = False
    c.resume = NULL
    c.command.run(c)
    if c.undecided:
        c.reply.size = before
    return not c.undecided


cdef void end_atomic_write(Call* c, size_t before, const Savepoint* savepoint) noexcept nogil:
    """Publish the command's events, or undo the command if it failed.

    `savepoint` is null for a command with a single change, because a failed change leaves nothing to undo.
    """
    if c.store.head.changed_keys.size and not c.aborted:
        emit_command_events(c)
    if savepoint != NULL and (c.store_full or c.aborted):
        store_undo(c.store, savepoint)
    if c.store_full:
        c.reply.size = before
        c.store_full = not reply_store_full(c)


cdef bint copy_savepoint_to_call(Call* c, const Savepoint* savepoint) noexcept nogil:
    c.savepoint = <Savepoint*>malloc(sizeof(Savepoint))
    if c.savepoint != NULL:
        c.savepoint[0] = savepoint[0]
    return c.savepoint != NULL


cdef void execute_atomic_write(Call* c, Store* store, int64_t now_ms) noexcept nogil:
    cdef size_t before = c.reply.size
    cdef Savepoint savepoint
    cdef bint many = (c.command.flags & FLAG_COMPOUND) != 0 or store.head.event_flags != 0  # an event is a change too
    c.store = store
    c.base = store.versions.base
    c.root = &store.versions.head
    c.read_log = store.read_log
    c.slot_share = store.slot_share
    c.undecided = c.store_full = c.out_of_memory = c.aborted = False
    c.resume = NULL
    store_begin_write(store, now_ms, &savepoint if many else NULL)
    store.head.rejected_size = 0
    c.now_ms = store.head.now_ms
    if c.command.flags & FLAG_DENY_OOM and not store_admits_growth(store):
        c.store_full = True
    else:
        c.command.run(c)
    if c.resume != NULL:
        if copy_savepoint_to_call(c, &savepoint):
            return
        c.resume(c, True)
    end_atomic_write(c, before, &savepoint if many else NULL)


cdef void resume_atomic_write(Call* c, bint give_up) noexcept nogil:
    cdef size_t before = c.reply.size
    c.resume(c, give_up)
    if c.resume == NULL:
        end_atomic_write(c, before, c.savepoint)
        free(c.savepoint)
        c.savepoint = NULL
