"""Parses the timeouts of blocking commands, and registers them with the store's blocked requests."""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t

from tenure._store.state.compiled cimport Waiter, blocked_add, blocked_find_retrying
from tenure._store.tree.compiled cimport Item


cdef bint request_may_block(const Command* command, const Key* arguments, uint32_t count) noexcept nogil:
    cdef uint32_t i = 1
    if not command.flags & FLAG_BLOCKING or command.group != GROUP_STREAM:
        return (command.flags & FLAG_BLOCKING) != 0
    while i < count and not is_keyword(arguments[i], b"streams"):
        if is_keyword(arguments[i], b"block"):
            return True
        i += 3 if is_keyword(arguments[i], b"group") else 1     # a group or consumer may have the same name as an option
    return False


cdef bint parse_block_timeout(Call* c, Key argument, int64_t* timeout_ms) noexcept nogil:
    cdef double seconds
    if not parse_float(argument, &seconds) or not seconds < 1e15:
        reply_error(c, b"ERR timeout is not a float or out of range")
        return False
    if seconds < 0:
        reply_error(c, b"ERR timeout is negative")
        return False
    timeout_ms[0] = <int64_t>(seconds * 1000)
    timeout_ms[0] += timeout_ms[0] == 0 and seconds > 0
    return True


cdef inline const Waiter* retried_waiter(const Call* c) noexcept nogil:
    if c.store == NULL or c.waiter_id == 0:
        return NULL
    return blocked_find_retrying(&c.store.head.blocked, c.waiter_id)


cdef bint block_on_keys(
        Call* c, const Key* keys, uint32_t count, int64_t timeout_ms, bint wake_on_delete, Key note) noexcept nogil:
    cdef const Waiter* waited = retried_waiter(c)
    cdef int64_t until_ms = INT64_MAX
    if c.store == NULL:
        c.undecided = True
        return True
    if c.waiter_id == 0 or (waited != NULL and c.store.head.blocked.timed_out):
        return False
    if waited != NULL:
        until_ms = waited.deadline_ms
    elif timeout_ms and timeout_ms < INT64_MAX - c.now_ms - 1:
        until_ms = c.now_ms + timeout_ms + 1        # the current millisecond is already partly over
    c.blocked = blocked_add(&c.store.head.blocked, c.waiter_id, until_ms, wake_on_delete, c.database, keys, count, note) != NULL
    c.store_full = not c.blocked
    return True


cdef Key saved_block_note(const Call* c) noexcept nogil:
    cdef const Waiter* waited = retried_waiter(c)
    cdef Key nothing
    if waited != NULL:
        return waited.note
    nothing.bytes = NULL
    nothing.size = 0
    return nothing


cdef bint should_keep_waiting(Call* c, Key key, Type type) noexcept nogil:
    cdef const Item* item
    if retried_waiter(c) == NULL:
        return False
    item = peek_key(c, key)
    return item == NULL or item.type != type
