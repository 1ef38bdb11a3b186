"""The set commands. A set is a collection whose elements have a member as key, and no value."""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_LINEAR, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE,
    GROUP_SET, Call, copy_keys, declare, emit_change_events, find_typed, is_keyword, parse_integer, parse_integer_or_reply,
    random_below, read_typed, record_write_result, reply_array, reply_bulk, reply_error, reply_integer, reply_nil,
    reply_set, reply_syntax_error, sample_ranks,
)
from tenure._store.state.compiled cimport (
    TYPE_SET, Element, ElementWalk, drop_element, drop_key, element_find, elements_count, put_element, walk_element,
    walk_first, walk_next, walk_select,
)
from tenure._store.tree.compiled cimport Item, Key


cdef inline Item* find_set(Call* c, bint* refused) noexcept nogil:
    return find_typed(c, c.arguments[1], TYPE_SET, refused)


cdef inline bint set_contains(Call* c, const Item* item, Key member) noexcept nogil:
    cdef Element element
    return item != NULL and element_find(c.base, item, member, &element)


cdef void sadd(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_set(c, &refused)
    cdef int64_t added = 0
    cdef uint32_t i
    if refused:
        return
    for i in range(2, c.count):
        if not set_contains(c, item, c.arguments[i]):
            if not record_write_result(
                    c, put_element(&c.store.head, c.database, c.arguments[1], TYPE_SET, c.arguments[i], Key(b"", 0))):
                return
            added += 1
            item = find_set(c, &refused)
    reply_integer(c, added)


cdef void srem(Call* c) noexcept nogil:
    remove_elements(c, TYPE_SET)


cdef void scard(Call* c) noexcept nogil:
    reply_elements_count(c, TYPE_SET)


cdef void sismember(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_set(c, &refused)
    if not refused:
        reply_integer(c, set_contains(c, item, c.arguments[2]))


cdef void smismember(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_set(c, &refused)
    cdef uint32_t i
    if refused:
        return
    reply_array(c, c.count - 2)
    for i in range(2, c.count):
        reply_integer(c, set_contains(c, item, c.arguments[i]))


cdef bint move_member(Call* c, bint in_target) noexcept nogil:
    """Move SMOVE's member. A target that already has the member is left alone, so that WATCH sees no change."""
    if not record_write_result(c, drop_element(&c.store.head, c.database, c.arguments[1], c.arguments[3])):
        return False
    emit_change_events(c, b"srem")
    if not in_target and record_write_result(
            c, put_element(&c.store.head, c.database, c.arguments[2], TYPE_SET, c.arguments[3], Key(b"", 0))):
        emit_change_events(c, b"sadd")
    return not c.store_full


cdef void smove(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* source = find_set(c, &refused)
    cdef Item* target
    if refused:
        return
    if source == NULL:
        reply_integer(c, 0)
        return
    target = find_typed(c, c.arguments[2], TYPE_SET, &refused)
    if refused:
        return
    if not set_contains(c, source, c.arguments[3]):
        reply_integer(c, 0)
    elif source == target or move_member(c, set_contains(c, target, c.arguments[3])):
        reply_integer(c, 1)


# ------------------------------------------------------------------------------------------------------------- random

cdef void reply_member_at_rank(Call* c, const Item* item, uint64_t rank) noexcept nogil:
    cdef ElementWalk w
    cdef Element element
    walk_select(&w, c.base, item, rank)
    walk_element(&w, &element)
    reply_bulk(c, element.key)


cdef void srandmember(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item
    cdef int64_t count = 0, i
    cdef uint64_t all
    cdef uint64_t* ranks
    if c.count > 3:
        reply_syntax_error(c)
        return
    if c.count == 3:
        if not parse_integer_or_reply(c, c.arguments[2], &count):
            return
        if count < -(INT64_MAX // 2):
            reply_error(c, b"ERR value is out of range")
            return
    item = find_set(c, &refused)
    if refused:
        return
    all = elements_count(c.base, item) if item != NULL else 0
    if c.count == 2:
        if all == 0:
            reply_nil(c)
        else:
            reply_member_at_rank(c, item, random_below(all))
    elif all == 0 or count == 0:
        reply_array(c, 0)
    elif count < 0:
        if not check_reply_capacity(c, <uint64_t>-count):
            return
        reply_array(c, <uint64_t>-count)
        while count and not c.out_of_memory:
            reply_member_at_rank(c, item, random_below(all))
            count += 1
    else:
        ranks = sample_ranks(all, <uint64_t>count)
        if ranks == NULL:
            c.out_of_memory = True
            return
        count = min(count, <int64_t>all)
        reply_array(c, <uint64_t>count)
        for i in range(count):
            reply_member_at_rank(c, item, ranks[i])
        free(ranks)


cdef bint pop_random_member(Call* c, const Item* item) noexcept nogil:
    """Reply with a random member, and remove it."""
    cdef ElementWalk w
    cdef Element element
    walk_select(&w, c.base, item, random_below(elements_count(c.base, item)))
    walk_element(&w, &element)
    reply_bulk(c, element.key)
    return record_write_result(c, drop_element(&c.store.head, c.database, c.arguments[1], element.key))


cdef void spop(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item
    cdef int64_t count = 1
    cdef uint64_t all
    if c.count > 3:
        reply_syntax_error(c)
        return
    if c.count == 3 and (not parse_integer(c.arguments[2], &count) or count < 0):
        reply_error(c, b"ERR value is out of range, must be positive")
        return
    item = find_set(c, &refused)
    if refused:
        return
    all = elements_count(c.base, item) if item != NULL else 0
    if c.count == 2 and all == 0:
        reply_nil(c)
        return
    count = min(count, <int64_t>all)
    if c.count == 3:
        reply_set(c, <uint64_t>count)
    while count and pop_random_member(c, item):
        count -= 1
        item = find_set(c, &refused)


# ------------------------------------------------------------------------------------------------------- combinations

cdef struct SetOperands:
    # The operands of a union, intersection or difference. A null item is an empty set.
    Vec[Item*] items
    uint32_t first              # the index of the first set to walk


cdef bint find_set_operands(Call* c, uint32_t begin, uint32_t count, SetOperands* sets) noexcept nogil:
    cdef bint refused
    cdef Item* item
    cdef uint32_t i
    memset(sets, 0, sizeof(SetOperands))
    for i in range(count):
        item = read_typed(c, c.arguments[begin + i], TYPE_SET, &refused)
        if refused:
            sets.items.release()
            return False
        if not sets.items.push(item):
            c.out_of_memory = True
            sets.items.release()
            return False
    return True


cdef bint is_in_all_other_sets(Call* c, const SetOperands* sets, Key member) noexcept nogil:
    cdef uint32_t i
    for i in range(<uint32_t>sets.items.size):
        if i != sets.first and not set_contains(c, sets.items.data[i], member):
            return False
    return True


cdef bint is_in_earlier_set(Call* c, const SetOperands* sets, uint32_t end, Key member) noexcept nogil:
    cdef uint32_t i
    for i in range(end):
        if set_contains(c, sets.items.data[i], member):
            return True
    return False


cdef uint64_t combine_sets(Call* c, SetOperands* sets, SetOperation how, uint64_t limit, Vec[Key]* found) noexcept nogil:
    """Count the result's members up to `limit`, and add them to `found` unless it is null. They point into the sets."""
    cdef uint64_t count = 0
    cdef uint32_t i, last = 1
    cdef Element element
    cdef ElementWalk w
    cdef bint belongs
    cdef SubtractedSets others
    if how == UNION and sets.items.size > MANY_SETS_THRESHOLD:
        c.out_of_memory = not gather_members(c, &sets.items, found) or c.out_of_memory
        return found.size
    if how == INTERSECTION:     # walk the smallest set, and look its members up in the others
        drop_repeated_sets(&sets.items)
        for i in range(<uint32_t>sets.items.size):
            if sets.items.data[i] == NULL:
                return 0
            if elements_count(c.base, sets.items.data[i]) < elements_count(c.base, sets.items.data[sets.first]):
                sets.first = i
    elif how == UNION:
        last = <uint32_t>sets.items.size
    elif not subtracted_sets_init(c, &others, sets.items.data, sets.items.size):
        c.out_of_memory = True
        return 0
    for i in range(last):
        if sets.items.data[sets.first + i] == NULL:
            continue
        walk_first(&w, c.base, sets.items.data[sets.first + i])
        while count < limit and walk_element(&w, &element):
            if how == INTERSECTION:
                belongs = is_in_all_other_sets(c, sets, element.key)
            elif how == UNION:
                belongs = not is_in_earlier_set(c, sets, i, element.key)
            else:
                belongs = not is_subtracted(c, &others, element.key)
            if belongs:
                count += 1
                if found != NULL and not found.push(element.key):
                    c.out_of_memory = True
                    limit = 0
            walk_next(&w)
    if how == DIFFERENCE:
        subtracted_sets_release(&others)
    return count


cdef void reply_combined_sets(Call* c, SetOperation how) noexcept nogil:
    cdef SetOperands sets
    cdef Vec[Key] found
    cdef uint64_t count, i
    memset(&found, 0, sizeof(found))
    if not find_set_operands(c, 1, c.count - 1, &sets):
        return
    count = combine_sets(c, &sets, how, <uint64_t>INT64_MAX, &found)
    reply_set(c, count)
    for i in range(found.size):
        reply_bulk(c, found.data[i])
    found.release()
    sets.items.release()


cdef void store_combined_sets(Call* c, SetOperation how) noexcept nogil:
    cdef SetOperands sets
    cdef Vec[Key] found
    cdef Vec[char] copies
    cdef uint64_t count, i
    cdef Key target = c.arguments[1]
    memset(&found, 0, sizeof(found))
    memset(&copies, 0, sizeof(copies))
    if not find_set_operands(c, 2, c.count - 2, &sets):
        return
    count = combine_sets(c, &sets, how, <uint64_t>INT64_MAX, &found)
    if (record_write_result(c, not c.out_of_memory and copy_keys(&found, &copies))
            and record_write_result(c, drop_key(&c.store.head, c.database, target))):
        for i in range(found.size):
            if not record_write_result(c, put_element(&c.store.head, c.database, target, TYPE_SET, found.data[i], Key(b"", 0))):
                break
        reply_integer(c, <int64_t>count)
    copies.release()
    found.release()
    sets.items.release()


cdef void sinter(Call* c) noexcept nogil:
    reply_combined_sets(c, INTERSECTION)


cdef void sunion(Call* c) noexcept nogil:
    reply_combined_sets(c, UNION)


cdef void sdiff(Call* c) noexcept nogil:
    reply_combined_sets(c, DIFFERENCE)


cdef void sinterstore(Call* c) noexcept nogil:
    store_combined_sets(c, INTERSECTION)


cdef void sunionstore(Call* c) noexcept nogil:
    store_combined_sets(c, UNION)


cdef void sdiffstore(Call* c) noexcept nogil:
    store_combined_sets(c, DIFFERENCE)


cdef void smembers(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_set(c, &refused)
    cdef Element element
    cdef ElementWalk w
    if refused:
        return
    reply_set(c, elements_count(c.base, item) if item != NULL else 0)
    if item != NULL:
        walk_first(&w, c.base, item)
        while walk_element(&w, &element):
            reply_bulk(c, element.key)
            walk_next(&w)


cdef void sintercard(Call* c) noexcept nogil:
    cdef SetOperands sets
    cdef int64_t keys, limit = 0
    cdef uint32_t i
    if not parse_integer(c.arguments[1], &keys) or keys < 1:
        reply_error(c, b"ERR numkeys should be greater than 0")
        return
    if keys > <int64_t>c.count - 2:
        reply_error(c, b"ERR Number of keys can't be greater than number of args")
        return
    i = 2 + <uint32_t>keys
    while i < c.count:
        if not is_keyword(c.arguments[i], b"limit") or i + 1 == c.count:
            reply_syntax_error(c)
            return
        if not parse_integer(c.arguments[i + 1], &limit) or limit < 0:
            reply_error(c, b"ERR LIMIT can't be negative")
            return
        i += 2
    if find_set_operands(c, 2, <uint32_t>keys, &sets):
        reply_integer(c, <int64_t>combine_sets(c, &sets, INTERSECTION, <uint64_t>limit if limit else <uint64_t>INT64_MAX, NULL))
        sets.items.release()


declare(b"sadd", sadd, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SET,
        b"1.0.0", b"Adds members.")
declare(b"scard", scard, 2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SET, b"1.0.0", b"Counts the members.")
declare(b"sdiff", sdiff, -2, FLAG_READ, 1, -1, 1, GROUP_SET, b"1.0.0", b"Returns the difference of sets.")
declare(b"sdiffstore", sdiffstore, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, -1, 1,
        GROUP_SET, b"1.0.0", b"Stores the difference of sets.")
declare(b"sinter", sinter, -2, FLAG_READ, 1, -1, 1, GROUP_SET, b"1.0.0", b"Returns the intersection of sets.")
declare(b"sintercard", sintercard, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SET, b"7.0.0",
        b"Counts the members of the intersection of sets.")
declare(b"sinterstore", sinterstore, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, -1, 1,
        GROUP_SET, b"1.0.0", b"Stores the intersection of sets.")
declare(b"sismember", sismember, 3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SET, b"1.0.0",
        b"Checks whether a member exists.")
declare(b"smembers", smembers, 2, FLAG_READ, 1, 1, 1, GROUP_SET, b"1.0.0", b"Returns all members.")
declare(b"smismember", smismember, -3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SET, b"6.2.0",
        b"Checks which members exist.")
declare(b"smove", smove, 4, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 2, 1, GROUP_SET, b"1.0.0",
        b"Moves a member to another set.")
declare(b"spop", spop, -2, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND, 1, 1, 1, GROUP_SET, b"1.0.0", b"Pops random members.")
declare(b"srandmember", srandmember, -2, FLAG_READ, 1, 1, 1, GROUP_SET, b"1.0.0", b"Returns members at random.")
declare(b"srem", srem, -3, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SET, b"1.0.0",
        b"Removes members.")
declare(b"sunion", sunion, -2, FLAG_READ, 1, -1, 1, GROUP_SET, b"1.0.0", b"Returns the union of sets.")
declare(b"sunionstore", sunionstore, -3, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, -1, 1,
        GROUP_SET, b"1.0.0", b"Stores the union of sets.")
