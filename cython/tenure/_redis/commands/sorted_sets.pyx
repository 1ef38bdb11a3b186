"""Commands on single members of sorted sets. See also `sorted_ranges.pyx` and `sorted_combinations.pyx`."""

from libc.math cimport isnan
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_FAST, FLAG_GROWS, FLAG_MANY, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_SORTED_SET, Call,
    announce_changes, changed, declare, find_typed, is_word, parse_integer, reply_array, reply_bulk, reply_error, reply_float,
    reply_integer, reply_nil, reply_nil_array, reply_syntax, reply_wrong_arity, still_lacks, take_float,
)
from tenure._redis.encodings.compiled cimport Scored, member_of, put_scored, score_of
from tenure._store.state.compiled cimport (
    TYPE_SORTED_SET, Element, Walk, drop_range, element_find, elements_below, elements_count, walk_back, walk_element,
    walk_next, walk_select,
)
from tenure._store.tree.compiled cimport Item, Key


cdef inline Item* sorted_set_of(Call* c, bint* refused) noexcept nogil:
    return find_typed(c, c.arguments[1], TYPE_SORTED_SET, refused)


# ------------------------------------------------------------------------------------------------------------- adding

cdef uint32_t take_zadd_options(Call* c, ZaddOptions* how) noexcept nogil:
    """Parse the options, and return the position of the first score."""
    cdef uint32_t i = 2
    cdef Key word
    while i < c.count:
        word = c.arguments[i]
        if is_word(word, b"nx"):
            how.nx = True
        elif is_word(word, b"xx"):
            how.xx = True
        elif is_word(word, b"gt"):
            how.gt = True
        elif is_word(word, b"lt"):
            how.lt = True
        elif is_word(word, b"ch"):
            how.changes = True
        elif is_word(word, b"incr"):
            how.increments = True
        else:
            break
        i += 1
    return i


cdef bint adding_fits(Call* c, const ZaddOptions* how, uint32_t begin) noexcept nogil:
    if begin == c.count or (c.count - begin) % 2:
        reply_syntax(c)
    elif how.nx and how.xx:
        reply_error(c, b"ERR XX and NX options at the same time are not compatible")
    elif (how.gt and how.nx) or (how.lt and how.nx) or (how.gt and how.lt):
        reply_error(c, b"ERR GT, LT, and/or NX options at the same time are not compatible")
    elif how.increments and c.count - begin > 2:
        reply_error(c, b"ERR INCR option supports a single increment-element pair")
    else:
        return True
    return False


cdef enum Outcome:
    LEFT_ALONE, SAME, UPDATED, ADDED
    NO_NUMBER                   # the sum is NaN
    STORE_FULL


cdef Outcome add_member(Call* c, const ZaddOptions* how, Key member, double* score) noexcept nogil:
    """Add or update a member. `score` is the requested score on entry, and the member's score on return."""
    cdef bint refused
    cdef Element element
    cdef Item* item = sorted_set_of(c, &refused)
    cdef double old
    if item == NULL or not element_find(c.base, item, member, &element):
        if how.xx:
            return LEFT_ALONE
        return ADDED if put_scored(c, c.arguments[1], member, score[0]) else STORE_FULL
    if how.nx:
        return LEFT_ALONE
    old = score_of(&element)
    if how.increments:
        score[0] += old
        if isnan(score[0]):
            return NO_NUMBER
    if (how.lt and score[0] >= old) or (how.gt and score[0] <= old):
        return LEFT_ALONE
    if score[0] == old:
        return SAME
    return UPDATED if put_scored(c, c.arguments[1], member, score[0]) else STORE_FULL


cdef void add_all(Call* c, const ZaddOptions* how, const Vec[Scored]* members) noexcept nogil:
    """Performs ZADD on the sorted set that the first argument names, and replies."""
    cdef int64_t counted = 0
    cdef bint refused
    cdef double score = 0
    cdef Outcome outcome = LEFT_ALONE
    cdef uint64_t i
    sorted_set_of(c, &refused)
    if refused:
        return
    for i in range(members.size):
        score = members.data[i].score
        outcome = add_member(c, how, members.data[i].member, &score)
        if outcome >= NO_NUMBER:
            break
        counted += outcome == ADDED or (how.changes and outcome == UPDATED)
    if how.increments:
        announce_changes(c, b"zincr")
    if outcome == NO_NUMBER:
        reply_error(c, b"ERR resulting score is not a number (NaN)")
    elif not how.increments:
        reply_integer(c, counted)
    elif outcome == LEFT_ALONE:
        reply_nil(c)
    else:
        reply_float(c, score + 0.0)


cdef void add_members(Call* c, ZaddOptions* how) noexcept nogil:
    cdef uint32_t begin = take_zadd_options(c, how), i
    cdef Vec[Scored] members
    cdef Scored one
    if not adding_fits(c, how, begin):
        return
    memset(&members, 0, sizeof(members))
    memset(&one, 0, sizeof(one))
    for i in range(begin, c.count, 2):
        one.member = c.arguments[i + 1]
        if not take_float(c, c.arguments[i], &one.score) or not changed(c, members.push(one)):
            members.release()
            return
    add_all(c, how, &members)
    members.release()


cdef void zadd(Call* c) noexcept nogil:
    cdef ZaddOptions how
    memset(&how, 0, sizeof(how))
    add_members(c, &how)


cdef void zincrby(Call* c) noexcept nogil:
    cdef ZaddOptions how
    memset(&how, 0, sizeof(how))
    how.increments = True
    add_members(c, &how)


cdef void zrem(Call* c) noexcept nogil:
    remove_elements(c, TYPE_SORTED_SET)


# ------------------------------------------------------------------------------------------------------------ reading

cdef void zcard(Call* c) noexcept nogil:
    reply_elements_count(c, TYPE_SORTED_SET)


cdef inline void reply_score_of(Call* c, const Item* item, Key member) noexcept nogil:
    cdef Element element
    if item != NULL and element_find(c.base, item, member, &element):
        reply_float(c, score_of(&element))
    else:
        reply_nil(c)


cdef void zscore(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = sorted_set_of(c, &refused)
    if not refused:
        reply_score_of(c, item, c.arguments[2])


cdef void zmscore(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = sorted_set_of(c, &refused)
    cdef uint32_t i
    if refused:
        return
    reply_array(c, c.count - 2)
    for i in range(2, c.count):
        reply_score_of(c, item, c.arguments[i])


cdef void reply_rank(Call* c, bint reversed) noexcept nogil:
    cdef bint refused
    cdef Element element
    cdef bint with_score = c.count == 4
    cdef Item* item
    cdef uint64_t rank
    if c.count > 4:
        reply_wrong_arity(c)
        return
    if with_score and not is_word(c.arguments[3], b"withscore"):
        reply_syntax(c)
        return
    item = sorted_set_of(c, &refused)
    if refused:
        return
    if item == NULL or not element_find(c.base, item, c.arguments[2], &element):
        if with_score:
            reply_nil_array(c)
        else:
            reply_nil(c)
        return
    rank = elements_below(c.base, item, element.key)
    if with_score:
        reply_array(c, 2)
    reply_integer(c, <int64_t>(elements_count(c.base, item) - 1 - rank if reversed else rank))
    if with_score:
        reply_float(c, score_of(&element))


cdef void zrank(Call* c) noexcept nogil:
    reply_rank(c, False)


cdef void zrevrank(Call* c) noexcept nogil:
    reply_rank(c, True)


cdef void zrandmember(Call* c) noexcept nogil:
    reply_random_elements(c, TYPE_SORTED_SET, b"withscores")


# ------------------------------------------------------------------------------------------------------------ popping

cdef void pop_scored(Call* c, Key key, Item* item, bint highest, uint64_t count, bint in_pairs) noexcept nogil:
    """Remove members from one end, and reply with an array of them and their scores."""
    cdef uint64_t all = elements_count(c.base, item), _i
    cdef Element element
    cdef Walk w
    count = min(count, all)
    reply_array(c, count if in_pairs else 2 * count)
    walk_select(&w, c.base, item, all - 1 if highest else 0)
    for _i in range(count):
        walk_element(&w, &element)
        if in_pairs:
            reply_array(c, 2)
        reply_bulk(c, member_of(&element))
        reply_float(c, score_of(&element))
        if highest:
            walk_back(&w)
        else:
            walk_next(&w)
    changed(c, drop_range(&c.store.head, c.database, key, all - count if highest else 0, count))


cdef void pop_end(Call* c, bint highest) noexcept nogil:
    cdef bint refused
    cdef int64_t count = 1
    cdef Item* item
    if c.count > 3:
        reply_syntax(c)
        return
    if c.count == 3 and (not parse_integer(c.arguments[2], &count) or count < 0):
        reply_error(c, b"ERR value is out of range, must be positive")
        return
    item = sorted_set_of(c, &refused)
    if refused:
        return
    if item == NULL or count == 0:
        reply_array(c, 0)
    else:
        pop_scored(c, c.arguments[1], item, highest, <uint64_t>count, c.count == 3 and c.protocol == 3)


cdef void zpopmin(Call* c) noexcept nogil:
    pop_end(c, False)


cdef void zpopmax(Call* c) noexcept nogil:
    pop_end(c, True)


cdef void zmpop(Call* c) noexcept nogil:
    cdef int64_t count
    cdef bint highest, refused
    cdef Item* item
    cdef uint32_t i, word = take_multi_pop(c, b"min", b"max", &count)
    if word == 0:
        return
    highest = is_word(c.arguments[word], b"max")
    for i in range(2, word):
        if still_lacks(c, c.arguments[i], TYPE_SORTED_SET):
            continue
        item = find_typed(c, c.arguments[i], TYPE_SORTED_SET, &refused)
        if refused:
            return
        if item != NULL:
            reply_array(c, 2)
            reply_bulk(c, c.arguments[i])
            pop_scored(c, c.arguments[i], item, highest, <uint64_t>count, True)
            announce_changes(c, b"zpopmax" if highest else b"zpopmin")
            return
    reply_nil_array(c)


declare(b"zadd", zadd, -4, FLAG_WRITE | FLAG_GROWS | FLAG_FAST | FLAG_MANY | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET,
        b"1.2.0", b"Adds members, or updates their scores.")
declare(b"zcard", zcard, 2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"1.2.0",
        b"Counts the members.")
declare(b"zincrby", zincrby, 4, FLAG_WRITE | FLAG_GROWS | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"1.2.0",
        b"Adds to the score of a member.")
declare(b"zmpop", zmpop, -4, FLAG_WRITE | FLAG_MANY | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"7.0.0",
        b"Pops members from the first non-empty sorted set.")
declare(b"zmscore", zmscore, -3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"6.2.0",
        b"Returns several members' scores.")
declare(b"zpopmax", zpopmax, -2, FLAG_WRITE | FLAG_FAST | FLAG_MANY, 1, 1, 1, GROUP_SORTED_SET, b"5.0.0",
        b"Pops the members with the highest scores.")
declare(b"zpopmin", zpopmin, -2, FLAG_WRITE | FLAG_FAST | FLAG_MANY, 1, 1, 1, GROUP_SORTED_SET, b"5.0.0",
        b"Pops the members with the lowest scores.")
declare(b"zrandmember", zrandmember, -2, FLAG_READ, 1, 1, 1, GROUP_SORTED_SET, b"6.2.0", b"Returns members at random.")
declare(b"zrank", zrank, -3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"2.0.0",
        b"Returns the rank of a member, from the lowest score.")
declare(b"zrem", zrem, -3, FLAG_WRITE | FLAG_FAST | FLAG_MANY | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"1.2.0",
        b"Removes members.")
declare(b"zrevrank", zrevrank, -3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"2.0.0",
        b"Returns the rank of a member, from the highest score.")
declare(b"zscore", zscore, 3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"1.2.0",
        b"Returns the score of a member.")
