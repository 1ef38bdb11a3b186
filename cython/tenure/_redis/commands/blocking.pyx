"""Blocking pops and moves. Each runs its non-blocking counterpart as soon as there is an element."""

from libc.stdint cimport int64_t, uint32_t
from libc.string cimport strlen

from tenure._redis.compiled cimport (
    FLAG_BLOCKING, FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_MOVABLE_KEYS, FLAG_NO_SCRIPT, FLAG_WRITE, GROUP_LIST,
    GROUP_SORTED_SET, Call, block_on_keys, declare, find_typed, is_keyword, lookup_command, parse_block_timeout,
    parse_integer, reply_array, reply_bulk, reply_nil, reply_nil_array, reply_syntax_error, should_keep_waiting,
)
from tenure._store.state.compiled cimport TYPE_LIST, TYPE_SORTED_SET, Type
from tenure._store.tree.compiled cimport Key

cdef enum:
    PAIR_HEADER_BYTES = 4       # "*2\r\n"

cdef Key NO_NOTE
NO_NOTE.bytes = b""
NO_NOTE.size = 0


cdef void run_nonblocking(Call* c, const char* name, const Key* arguments, uint32_t count) noexcept nogil:
    """Run the command `name` with these arguments. `arguments[0]` stands in for the name, and is ignored."""
    cdef const Key* own_arguments = c.arguments
    cdef uint32_t own_count = c.count
    cdef Key word
    word.bytes = name
    word.size = <uint32_t>strlen(name)
    c.arguments = arguments
    c.count = count
    lookup_command(&word, 1).run(c)
    c.arguments = own_arguments
    c.count = own_count


cdef inline bint has_error_reply(const Call* c, size_t before) noexcept nogil:
    return c.reply.size > before and c.reply.data[before] == c"-"


cdef uint32_t first_existing_key(Call* c, uint32_t begin, uint32_t end, Type type, bint* refused) noexcept nogil:
    """The position of the first argument in [begin, end) that names an existing key, or `end` if none does."""
    cdef uint32_t i
    for i in range(begin, end):
        if not should_keep_waiting(c, c.arguments[i], type) and find_typed(c, c.arguments[i], type, refused) != NULL:
            return i
    return end


# ----------------------------------------------------------------------------------------- BLPOP, BRPOP, BZPOPMIN, BZPOPMAX

cdef void blocking_pop(Call* c, Type type, const char* name) noexcept nogil:
    cdef uint32_t last = c.count - 1, i
    cdef bint refused = False
    cdef int64_t timeout_ms
    cdef Key arguments[2]
    cdef size_t inside
    if not parse_block_timeout(c, c.arguments[last], &timeout_ms):
        return
    i = first_existing_key(c, 1, last, type, &refused)
    if refused:
        return
    if i == last:
        if not block_on_keys(c, c.arguments + 1, last - 1, timeout_ms, False, NO_NOTE):
            reply_nil_array(c)
        return
    arguments[0] = c.arguments[0]
    arguments[1] = c.arguments[i]
    reply_array(c, 3 if type == TYPE_SORTED_SET else 2)
    reply_bulk(c, arguments[1])
    inside = c.reply.size
    run_nonblocking(c, name, arguments, 2)
    if type == TYPE_SORTED_SET and not c.out_of_memory:
        c.reply.remove(inside, PAIR_HEADER_BYTES)       # member and score follow the key in the same array


cdef void blpop(Call* c) noexcept nogil:
    blocking_pop(c, TYPE_LIST, b"lpop")


cdef void brpop(Call* c) noexcept nogil:
    blocking_pop(c, TYPE_LIST, b"rpop")


cdef void bzpopmin(Call* c) noexcept nogil:
    blocking_pop(c, TYPE_SORTED_SET, b"zpopmin")


cdef void bzpopmax(Call* c) noexcept nogil:
    blocking_pop(c, TYPE_SORTED_SET, b"zpopmax")


# --------------------------------------------------------------------------------------- BLMPOP, BZMPOP, BLMOVE, BRPOPLPUSH

cdef void blocking_multi_pop(Call* c, const char* name) noexcept nogil:
    """BLMPOP and BZMPOP. The arguments are the timeout, followed by those of the non-blocking command `name`."""
    cdef size_t before = c.reply.size
    cdef int64_t timeout_ms, keys
    if not parse_block_timeout(c, c.arguments[1], &timeout_ms):
        return
    run_nonblocking(c, name, c.arguments + 1, c.count - 1)
    if has_error_reply(c, before) or not parse_integer(c.arguments[2], &keys):
        return
    if c.reply.size - before > 5 or c.store_full or c.out_of_memory:  # longer than any nil reply, so something was popped
        return
    c.reply.size = before
    if not block_on_keys(c, c.arguments + 3, <uint32_t>keys, timeout_ms, False, NO_NOTE):
        reply_nil_array(c)


cdef void blmpop(Call* c) noexcept nogil:
    blocking_multi_pop(c, b"lmpop")


cdef void bzmpop(Call* c) noexcept nogil:
    blocking_multi_pop(c, b"zmpop")


cdef void blocking_move(Call* c, const char* name) noexcept nogil:
    """BLMOVE and BRPOPLPUSH. The arguments are those of the non-blocking command `name`, followed by the timeout."""
    cdef bint refused = False
    cdef int64_t timeout_ms
    if not parse_block_timeout(c, c.arguments[c.count - 1], &timeout_ms):
        return
    if first_existing_key(c, 1, 2, TYPE_LIST, &refused) == 2:
        if not block_on_keys(c, c.arguments + 1, 1, timeout_ms, False, NO_NOTE):
            reply_nil(c)
    elif not refused:
        run_nonblocking(c, name, c.arguments, c.count - 1)


cdef void blmove(Call* c) noexcept nogil:
    cdef Key side
    cdef uint32_t i
    for i in range(3, 5):       # LMOVE checks the directions too, but runs only once there is an element
        side = c.arguments[i]
        if not (is_keyword(side, b"left") or is_keyword(side, b"right")):
            reply_syntax_error(c)
            return
    blocking_move(c, b"lmove")


cdef void brpoplpush(Call* c) noexcept nogil:
    blocking_move(c, b"rpoplpush")


declare(b"blmove", blmove, 6, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_BLOCKING | FLAG_NO_SCRIPT, 1, 2, 1, GROUP_LIST,
        b"6.2.0", b"Moves an element between two lists; blocks until there is one.")
declare(b"blmpop", blmpop, -5, FLAG_WRITE | FLAG_COMPOUND | FLAG_BLOCKING | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_LIST,
        b"7.0.0", b"Pops elements from the first non-empty list; blocks until there is one.")
declare(b"blpop", blpop, -3, FLAG_WRITE | FLAG_COMPOUND | FLAG_BLOCKING | FLAG_NO_SCRIPT, 1, -2, 1, GROUP_LIST,
        b"2.0.0", b"Pops the first element of one of several lists; blocks until there is one.")
declare(b"brpop", brpop, -3, FLAG_WRITE | FLAG_COMPOUND | FLAG_BLOCKING | FLAG_NO_SCRIPT, 1, -2, 1, GROUP_LIST,
        b"2.0.0", b"Pops the last element of one of several lists; blocks until there is one.")
declare(b"brpoplpush", brpoplpush, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_BLOCKING | FLAG_NO_SCRIPT, 1, 2, 1,
        GROUP_LIST, b"2.2.0", b"Moves the last element to the front of a list; blocks until there is one.")
declare(b"bzmpop", bzmpop, -5, FLAG_WRITE | FLAG_COMPOUND | FLAG_BLOCKING | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET,
        b"7.0.0", b"Pops members from the first non-empty sorted set; blocks until there is one.")
declare(b"bzpopmax", bzpopmax, -3, FLAG_WRITE | FLAG_COMPOUND | FLAG_BLOCKING | FLAG_NO_SCRIPT | FLAG_FAST, 1, -2, 1,
        GROUP_SORTED_SET, b"5.0.0",
        b"Pops the member with the highest score from one of several sorted sets; blocks until there is one.")
declare(b"bzpopmin", bzpopmin, -3, FLAG_WRITE | FLAG_COMPOUND | FLAG_BLOCKING | FLAG_NO_SCRIPT | FLAG_FAST, 1, -2, 1,
        GROUP_SORTED_SET, b"5.0.0",
        b"Pops the member with the lowest score from one of several sorted sets; blocks until there is one.")
