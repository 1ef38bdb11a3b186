"""The list commands. A list is a collection whose elements have a position (`positions.pxd`) as their key."""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcmp, memcpy, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_LINEAR, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE,
    GROUP_LIST, Call, copy_keys, declare, emit_change_events, emit_event, find_typed, is_keyword, parse_integer,
    parse_integer_or_reply, peek_key, record_write_result, reply_array, reply_bulk, reply_error, reply_integer, reply_nil,
    reply_nil_array, reply_ok, reply_syntax_error, reply_wrong_arity, should_keep_waiting,
)
from tenure._redis.encodings.compiled cimport Position, position_between, position_copy, position_key, position_step
from tenure._store.state.compiled cimport (
    ENTRY_TOO_LARGE, MAX_ENTRY_OVERHEAD, NOTIFY_GENERIC, NOTIFY_LIST, TYPE_LIST, Element, ElementWalk, count_elements_below,
    drop_element, drop_key, drop_range, elements_count, expiry_of, put_element, set_expiry, walk_element, walk_first,
    walk_last, walk_next, walk_previous, walk_select,
)
from tenure._store.tree.compiled cimport Item, Key

cdef enum:
    MAX_RENUMBER_POSITION_BYTES = 224  # the size limit of a window's first position; the later ones are at most 16 bytes longer
    SHRINK_BYTES_PER_DOUBLING = 6  # after 32 doublings the window is the whole list, whose first position has at most 9 bytes


cdef inline Item* find_list(Call* c, Key key, bint* refused) noexcept nogil:
    return find_typed(c, key, TYPE_LIST, refused)


cdef inline uint64_t list_length(Call* c, const Item* item) noexcept nogil:
    return elements_count(c.base, item) if item != NULL else 0


cdef inline bint are_bytes_equal(Key a, Key b) noexcept nogil:
    return a.size == b.size and memcmp(a.bytes, b.bytes, a.size) == 0


cdef bint element_at_end(Call* c, const Item* item, bint left, Element* element) noexcept nogil:
    cdef ElementWalk w
    if item == NULL:
        return False
    if left:
        walk_first(&w, c.base, item)
    else:
        walk_last(&w, c.base, item)
    return walk_element(&w, element)


# ---------------------------------------------------------------------------------------------------------- both ends

cdef bint push_list_element(Call* c, Key key, bint left, Key value) noexcept nogil:
    """Pushes a value onto a key that holds a list or does not exist. Returns False if the store is full."""
    cdef bint refused
    cdef Position position
    cdef Element end
    end.key.size = 0
    if element_at_end(c, find_list(c, key, &refused), left, &end):
        position_step(end.key, -1 if left else 1, &position)
    else:
        position_step(end.key, 0, &position)
    return record_write_result(c, put_element(&c.store.head, c.database, key, TYPE_LIST, position_key(&position), value))


cdef void run_list_push(Call* c, bint left, bint only_there) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_list(c, c.arguments[1], &refused)
    cdef uint32_t i
    if refused:
        return
    if only_there and item == NULL:
        reply_integer(c, 0)
        return
    for i in range(2, c.count):
        if not push_list_element(c, c.arguments[1], left, c.arguments[i]):
            return
    reply_integer(c, <int64_t>list_length(c, find_list(c, c.arguments[1], &refused)))


cdef void lpush(Call* c) noexcept nogil:
    run_list_push(c, True, False)


cdef void rpush(Call* c) noexcept nogil:
    run_list_push(c, False, False)


cdef void lpushx(Call* c) noexcept nogil:
    run_list_push(c, True, True)


cdef void rpushx(Call* c) noexcept nogil:
    run_list_push(c, False, True)


cdef bint copy_values(Call* c, Vec[Key]* values, Vec[char]* copies) noexcept nogil:
    """Like `copy_keys`, but fails if the values are too large to be logged."""
    cdef uint64_t bytes = 0, i
    for i in range(values.size):
        bytes += values.data[i].size
    # checked before copying, because one large value may be repeated many times
    if bytes > 2 * (c.store.head.max_value_size + MAX_ENTRY_OVERHEAD):
        c.store.head.rejected_size = ENTRY_TOO_LARGE
        return False
    return copy_keys(values, copies)


cdef void store_list(Call* c, Key key, Vec[Key]* values) noexcept nogil:
    """Replaces the key with a list of these values, which may point into the key's old value. An empty list deletes the
    key. Replies with the list's length.
    """
    cdef Vec[char] copies
    cdef uint64_t i
    memset(&copies, 0, sizeof(copies))
    if (
        record_write_result(c, copy_values(c, values, &copies))
        and record_write_result(c, drop_key(&c.store.head, c.database, key))
    ):
        for i in range(values.size):
            if not push_list_element(c, key, False, values.data[i]):
                break
        reply_integer(c, <int64_t>values.size)
    copies.release()


cdef bint pop_list_element(Call* c, Key key, const Item* item, bint left) noexcept nogil:
    """Reply with the element at the left or right end, and remove it."""
    cdef Element element
    element_at_end(c, item, left, &element)
    reply_bulk(c, element.value)
    return record_write_result(c, drop_element(&c.store.head, c.database, key, element.key))


cdef void pop_list_elements(Call* c, Key key, bint left, uint64_t count) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_list(c, key, &refused)
    cdef uint64_t length = list_length(c, item), _i
    cdef Element element
    cdef ElementWalk w
    count = min(count, length)
    reply_array(c, count)
    walk_select(&w, c.base, item, 0 if left else length - 1)
    for _i in range(count):
        walk_element(&w, &element)
        reply_bulk(c, element.value)
        if left:
            walk_next(&w)
        else:
            walk_previous(&w)
    record_write_result(c, drop_range(&c.store.head, c.database, key, 0 if left else length - count, count))
    emit_change_events(c, b"lpop" if left else b"rpop")


cdef void run_list_pop(Call* c, bint left) noexcept nogil:
    cdef bint refused
    cdef Item* item
    cdef int64_t count = 0
    if c.count > 3:
        reply_wrong_arity(c)
        return
    if c.count == 3 and (not parse_integer(c.arguments[2], &count) or count < 0):
        reply_error(c, b"ERR value is out of range, must be positive")
        return
    item = find_list(c, c.arguments[1], &refused)
    if refused:
        return
    if item == NULL:
        if c.count == 3:
            reply_nil_array(c)
        else:
            reply_nil(c)
    elif c.count == 3:
        pop_list_elements(c, c.arguments[1], left, <uint64_t>count)
    else:
        pop_list_element(c, c.arguments[1], item, left)


cdef void lpop(Call* c) noexcept nogil:
    run_list_pop(c, True)


cdef void rpop(Call* c) noexcept nogil:
    run_list_pop(c, False)


cdef void move_list_element(Call* c, Key source, Key target, bint left, bint to_left) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_list(c, source, &refused)
    cdef Element element
    cdef char copy[1024]
    cdef char* bytes = copy
    cdef Key value
    if refused:
        return
    if item == NULL:
        reply_nil(c)
        return
    find_list(c, target, &refused)
    if refused:
        return
    element_at_end(c, item, left, &element)
    value = element.value
    if value.size > sizeof(copy):       # the value needs a copy, because it points into a list that changes
        bytes = <char*>malloc(value.size)
        if bytes == NULL:
            c.store_full = True
            return
    memcpy(bytes, value.bytes, value.size)
    value.bytes = bytes
    if push_list_element(c, target, to_left, value):  # push before popping, so a rotated list is never empty and keeps its TTL
        emit_change_events(c, b"lpush" if to_left else b"rpush")
        pop_list_element(c, source, find_list(c, source, &refused), left)
        emit_change_events(c, b"lpop" if left else b"rpop")
    if bytes != copy:
        free(bytes)


cdef bint parse_list_side(Call* c, Key word, bint* left) noexcept nogil:
    left[0] = is_keyword(word, b"left")
    if left[0] or is_keyword(word, b"right"):
        return True
    reply_syntax_error(c)
    return False


cdef void lmove(Call* c) noexcept nogil:
    cdef bint left, to_left
    if parse_list_side(c, c.arguments[3], &left) and parse_list_side(c, c.arguments[4], &to_left):
        move_list_element(c, c.arguments[1], c.arguments[2], left, to_left)


cdef void rpoplpush(Call* c) noexcept nogil:
    move_list_element(c, c.arguments[1], c.arguments[2], False, True)


cdef void lmpop(Call* c) noexcept nogil:
    cdef int64_t count
    cdef bint left, refused
    cdef uint32_t i, word = parse_multi_pop_arguments(c, b"left", b"right", &count)
    if word == 0:
        return
    left = is_keyword(c.arguments[word], b"left")
    for i in range(2, word):
        if should_keep_waiting(c, c.arguments[i], TYPE_LIST):
            continue
        if find_list(c, c.arguments[i], &refused) != NULL and not refused:
            reply_array(c, 2)
            reply_bulk(c, c.arguments[i])
            pop_list_elements(c, c.arguments[i], left, <uint64_t>count)
            return
        if refused:
            return
    reply_nil_array(c)


# --------------------------------------------------------------------------------------------------------- the middle

cdef void llen(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_list(c, c.arguments[1], &refused)
    if not refused:
        reply_integer(c, <int64_t>list_length(c, item))


cdef bint find_list_element(Call* c, const Item* item, int64_t index, Element* element) noexcept nogil:
    cdef int64_t length = <int64_t>list_length(c, item)
    cdef ElementWalk w
    index += length if index < 0 else 0
    if index < 0 or index >= length:
        return False
    walk_select(&w, c.base, item, <uint64_t>index)
    return walk_element(&w, element)


cdef void lindex(Call* c) noexcept nogil:
    cdef bint refused
    cdef int64_t index
    cdef Element element
    cdef Item* item = find_list(c, c.arguments[1], &refused)
    if refused:
        return
    if item == NULL:
        reply_nil(c)
    elif parse_integer_or_reply(c, c.arguments[2], &index):
        if find_list_element(c, item, index, &element):
            reply_bulk(c, element.value)
        else:
            reply_nil(c)


cdef bint resolve_list_range(
        Call* c, const Item* item, int64_t begin, int64_t end, int64_t* first, int64_t* count) noexcept nogil:
    """Convert inclusive start and stop indexes to `first` and `count`. Returns False if the range is empty."""
    cdef int64_t length = <int64_t>list_length(c, item)
    begin = max(begin + length if begin < 0 else begin, <int64_t>0)
    end = min(end + length if end < 0 else end, length - 1)
    first[0] = begin
    count[0] = end - begin + 1
    return begin <= end


cdef void lrange(Call* c) noexcept nogil:
    cdef bint refused
    cdef int64_t begin, end, count
    cdef Element element
    cdef ElementWalk w
    cdef Item* item
    if not parse_integer_or_reply(c, c.arguments[2], &begin) or not parse_integer_or_reply(c, c.arguments[3], &end):
        return
    item = find_list(c, c.arguments[1], &refused)
    if refused:
        return
    if not resolve_list_range(c, item, begin, end, &begin, &count):
        reply_array(c, 0)
        return
    reply_array(c, <uint64_t>count)
    walk_select(&w, c.base, item, <uint64_t>begin)
    while count:
        walk_element(&w, &element)
        reply_bulk(c, element.value)
        walk_next(&w)
        count -= 1


cdef inline bint drop_list_range(Call* c, uint64_t rank, uint64_t count) noexcept nogil:
    return count == 0 or record_write_result(c, drop_range(&c.store.head, c.database, c.arguments[1], rank, count))


cdef void ltrim(Call* c) noexcept nogil:
    cdef bint refused
    cdef int64_t begin, end, count
    cdef uint64_t length
    cdef Item* item
    if not parse_integer_or_reply(c, c.arguments[2], &begin) or not parse_integer_or_reply(c, c.arguments[3], &end):
        return
    item = find_list(c, c.arguments[1], &refused)
    if refused:
        return
    length = list_length(c, item)
    if item != NULL:
        if not resolve_list_range(c, item, begin, end, &begin, &count):
            if not record_write_result(c, drop_key(&c.store.head, c.database, c.arguments[1])):
                return
        elif not drop_list_range(c, <uint64_t>(begin + count), length - <uint64_t>(begin + count)) or not drop_list_range(
                c, 0, <uint64_t>begin):
            return
        emit_event(c, NOTIFY_LIST, b"ltrim", c.database, c.arguments[1])    # even if nothing was removed
        if peek_key(c, c.arguments[1]) == NULL:
            emit_event(c, NOTIFY_GENERIC, b"del", c.database, c.arguments[1])
    reply_ok(c)


cdef void lset(Call* c) noexcept nogil:
    cdef bint refused
    cdef int64_t index
    cdef Element element
    cdef Item* item = find_list(c, c.arguments[1], &refused)
    if refused:
        return
    if item == NULL:
        reply_error(c, b"ERR no such key")
    elif parse_integer_or_reply(c, c.arguments[2], &index):
        if not find_list_element(c, item, index, &element):
            reply_error(c, b"ERR index out of range")
        elif record_write_result(
                c, put_element(&c.store.head, c.database, c.arguments[1], TYPE_LIST, element.key, c.arguments[3])):
            reply_ok(c)


cdef inline bint put_list_element(Call* c, Position* position, Key value) noexcept nogil:
    return record_write_result(
        c, put_element(&c.store.head, c.database, c.arguments[1], TYPE_LIST, position_key(position), value))


cdef struct RenumberWindow:
    # The elements with first <= index < end, which get new positions between `low` and `high`.
    int64_t first
    int64_t end
    Position low
    Position high


cdef void position_at(Call* c, const Item* item, int64_t index, Position* into) noexcept nogil:
    """The position of the element at `index`. For an index one beyond either end, a new position beyond that end."""
    cdef int64_t nearest = min(max(index, <int64_t>0), <int64_t>list_length(c, item) - 1)
    cdef Element element
    find_list_element(c, item, nearest, &element)
    if index == nearest:
        position_copy(element.key, into)
    else:
        position_step(element.key, index - nearest, into)


cdef void find_renumber_window(Call* c, const Item* item, int64_t index, RenumberWindow* window) noexcept nogil:
    """Find the neighbours of `index` to renumber, by doubling a window until its new positions are short enough.

    Each doubling lowers the size limit, so larger windows need renumbering less often.
    """
    cdef int64_t radius = 1, max_size = MAX_RENUMBER_POSITION_BYTES
    cdef Position first
    while True:
        window.first, window.end = max(index - radius, <int64_t>0), min(index + radius, <int64_t>list_length(c, item))
        position_at(c, item, window.first - 1, &window.low)
        position_at(c, item, window.end, &window.high)
        if position_between(position_key(&window.low), position_key(&window.high), &first) and first.size <= max_size:
            return
        radius *= 2
        max_size -= SHRINK_BYTES_PER_DOUBLING


cdef bint refill_window(Call* c, RenumberWindow* window, const Vec[Key]* values) noexcept nogil:
    cdef Position position
    cdef size_t i
    if not drop_list_range(c, <uint64_t>window.first, <uint64_t>(window.end - window.first)):
        return False
    for i in range(values.size):
        if not position_between(position_key(&window.low), position_key(&window.high), &position) or not put_list_element(
                c, &position, values.data[i]):
            return False
        window.low = position
    return True


cdef bint insert_and_renumber(Call* c, const Item* item, uint64_t index, Key value) noexcept nogil:
    """Insert a value where no position is free, by giving the neighbours new positions."""
    cdef int64_t expiry_ms = expiry_of(item), i
    cdef bint done = True
    cdef Vec[Key] values
    cdef Vec[char] copies
    cdef Element element
    cdef RenumberWindow window
    memset(&values, 0, sizeof(values))
    memset(&copies, 0, sizeof(copies))
    find_renumber_window(c, item, <int64_t>index, &window)
    for i in range(window.first, window.end):
        done = done and find_list_element(c, item, i, &element) and values.push(element.value)
    done = (
        done and values.insert(index - <uint64_t>window.first, value) and copy_values(c, &values, &copies)
        and refill_window(c, &window, &values)
        and set_expiry(&c.store.head, c.database, c.arguments[1], expiry_ms))   # emptying the list would have dropped its TTL
    values.release()
    copies.release()
    return record_write_result(c, done)


cdef void linsert(Call* c) noexcept nogil:
    cdef bint refused, before = is_keyword(c.arguments[2], b"before"), found = False
    cdef Item* item
    cdef Element element, adjacent
    cdef Position position
    cdef ElementWalk w
    if not before and not is_keyword(c.arguments[2], b"after"):
        reply_syntax_error(c)
        return
    item = find_list(c, c.arguments[1], &refused)
    if refused:
        return
    if item == NULL:
        reply_integer(c, 0)
        return
    walk_first(&w, c.base, item)
    while walk_element(&w, &element) and not are_bytes_equal(element.value, c.arguments[3]):
        walk_next(&w)
    if not walk_element(&w, &element):
        reply_integer(c, -1)
        return
    if before:
        walk_previous(&w)
    else:
        walk_next(&w)
    found = walk_element(&w, &adjacent)
    if not found:
        position_step(element.key, -1 if before else 1, &position)
    elif not position_between(adjacent.key if before else element.key, element.key if before else adjacent.key, &position):
        position.size = 0
    if put_list_element(c, &position, c.arguments[4]) if position.size else insert_and_renumber(
            c, item, count_elements_below(c.base, item, element.key) + (0 if before else 1), c.arguments[4]):
        reply_integer(c, <int64_t>list_length(c, find_list(c, c.arguments[1], &refused)))


cdef inline int64_t saturating_abs(int64_t number) noexcept nogil:
    """Return the absolute value, clamped to INT64_MAX. No list is long enough for the clamping to matter."""
    return number if number >= 0 else -max(number, -INT64_MAX)


cdef void lrem(Call* c) noexcept nogil:
    cdef bint refused, backwards
    cdef int64_t wanted, gone = 0
    cdef uint64_t rank = 0, left
    cdef Element element
    cdef ElementWalk w
    cdef Item* item
    if not parse_integer_or_reply(c, c.arguments[2], &wanted):
        return
    item = find_list(c, c.arguments[1], &refused)
    if refused:
        return
    backwards = wanted < 0
    wanted = saturating_abs(wanted)
    left = list_length(c, item)
    rank = left - 1 if backwards else 0
    while left and (wanted == 0 or gone < wanted):
        walk_select(&w, c.base, item, rank)
        while left and walk_element(&w, &element) and not are_bytes_equal(element.value, c.arguments[3]):
            if backwards:
                walk_previous(&w)
                rank -= 1
            else:
                walk_next(&w)
                rank += 1
            left -= 1
        if left == 0:
            break
        if not record_write_result(c, drop_element(&c.store.head, c.database, c.arguments[1], element.key)):
            return
        item = find_list(c, c.arguments[1], &refused)
        gone += 1
        left -= 1
        rank -= 1 if backwards else 0
    reply_integer(c, gone)


cdef void lpos(Call* c) noexcept nogil:
    cdef bint refused, several = False, backwards
    cdef int64_t rank = 1, count = 1, most = 0, length, at, seen = 0, matches = 0, found = 0
    cdef uint32_t i = 3
    cdef Element element
    cdef ElementWalk w
    cdef Item* item
    while i < c.count:
        if i + 1 == c.count:
            reply_syntax_error(c)
            return
        if is_keyword(c.arguments[i], b"rank"):
            if not parse_integer_or_reply(c, c.arguments[i + 1], &rank):
                return
            if rank == 0:
                reply_error(c, b"ERR RANK can't be zero: use 1 to start from the first match, 2 from the second "
                            b"... or use negative to start from the end of the list")
                return
        elif is_keyword(c.arguments[i], b"count"):
            several = True
            if not parse_integer(c.arguments[i + 1], &count) or count < 0:
                reply_error(c, b"ERR COUNT can't be negative")
                return
        elif is_keyword(c.arguments[i], b"maxlen"):
            if not parse_integer(c.arguments[i + 1], &most) or most < 0:
                reply_error(c, b"ERR MAXLEN can't be negative")
                return
        else:
            reply_syntax_error(c)
            return
        i += 2
    item = find_list(c, c.arguments[1], &refused)
    if refused:
        return
    length = <int64_t>list_length(c, item)
    backwards = rank < 0
    rank = saturating_abs(rank)
    if several:
        count_lpos_matches(c, item, backwards, rank, count, most, &matches)
        reply_array(c, <uint64_t>matches)
    if item != NULL:
        if backwards:
            walk_last(&w, c.base, item)
        else:
            walk_first(&w, c.base, item)
        while walk_element(&w, &element) and (most == 0 or seen < most) and (count == 0 or found < count):
            if are_bytes_equal(element.value, c.arguments[2]):
                rank -= 1
                if rank <= 0:
                    at = length - 1 - seen if backwards else seen
                    reply_integer(c, at)
                    found += 1
            seen += 1
            if backwards:
                walk_previous(&w)
            else:
                walk_next(&w)
    if found == 0 and not several:
        reply_nil(c)


cdef void count_lpos_matches(
        Call* c, const Item* item, bint backwards, int64_t rank, int64_t count, int64_t most, int64_t* matches) noexcept nogil:
    """Count the matches first, because the reply begins with their number."""
    cdef int64_t seen = 0
    cdef Element element
    cdef ElementWalk w
    if item == NULL:
        return
    if backwards:
        walk_last(&w, c.base, item)
    else:
        walk_first(&w, c.base, item)
    while walk_element(&w, &element) and (most == 0 or seen < most) and (count == 0 or matches[0] < count):
        if are_bytes_equal(element.value, c.arguments[2]):
            rank -= 1
            matches[0] += rank <= 0
        seen += 1
        if backwards:
            walk_previous(&w)
        else:
            walk_next(&w)


declare(b"lindex", lindex, 3, FLAG_READ, 1, 1, 1, GROUP_LIST, b"1.0.0", b"Returns an element by its index.")
declare(b"linsert", linsert, 5, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1,
        GROUP_LIST, b"2.2.0", b"Inserts an element before or after another.")
declare(b"llen", llen, 2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_LIST, b"1.0.0",
        b"Returns the length of a list.")
declare(b"lmove", lmove, 5, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND, 1, 2, 1, GROUP_LIST, b"6.2.0",
        b"Moves an element between two lists.")
declare(b"lmpop", lmpop, -4, FLAG_WRITE | FLAG_COMPOUND | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_LIST, b"7.0.0",
        b"Pops elements from the first non-empty list.")
declare(b"lpop", lpop, -2, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND, 1, 1, 1, GROUP_LIST, b"1.0.0",
        b"Pops the first elements.")
declare(b"lpos", lpos, -3, FLAG_READ, 1, 1, 1, GROUP_LIST, b"6.0.6", b"Returns the indexes of matching elements.")
declare(b"lpush", lpush, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_LIST,
        b"1.0.0", b"Prepends elements.")
declare(b"lpushx", lpushx, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_LIST,
        b"2.2.0", b"Prepends elements if the list exists.")
declare(b"lrange", lrange, 4, FLAG_READ, 1, 1, 1, GROUP_LIST, b"1.0.0", b"Returns a range of elements.")
declare(b"lrem", lrem, 4, FLAG_WRITE | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1, GROUP_LIST, b"1.0.0",
        b"Removes matching elements.")
declare(b"lset", lset, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_LIST, b"1.0.0",
        b"Sets an element by its index.")
declare(b"ltrim", ltrim, 4, FLAG_WRITE | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_LIST, b"1.0.0",
        b"Keeps a range of elements and removes the rest.")
declare(b"rpop", rpop, -2, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND, 1, 1, 1, GROUP_LIST, b"1.0.0",
        b"Pops the last elements.")
declare(b"rpoplpush", rpoplpush, 3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND, 1, 2, 1, GROUP_LIST, b"1.2.0",
        b"Moves the last element to the front of a list.")
declare(b"rpush", rpush, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_LIST,
        b"1.0.0", b"Appends elements.")
declare(b"rpushx", rpushx, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_LIST,
        b"2.2.0", b"Appends elements if the list exists.")
