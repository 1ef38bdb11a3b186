"""Commands on single members of sorted sets. See also `sorted_ranges.pyx` and `sorted_combinations.pyx`."""

from libc.math cimport isnan
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_FAST, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_SORTED_SET,
    Call, declare, emit_change_events, find_typed, is_keyword, parse_float_or_reply, parse_integer, record_write_result,
    reply_array, reply_bulk, reply_error, reply_float, reply_integer, reply_nil, reply_nil_array, reply_syntax_error,
    reply_wrong_arity, should_keep_waiting,
)
from tenure._redis.encodings.compiled cimport ScoredMember, member_of, put_scored_member, score_of
from tenure._store.state.compiled cimport (
    TYPE_SORTED_SET, Element, ElementWalk, count_elements_below, drop_range, element_find, elements_count, walk_element,
    walk_next, walk_previous, walk_select,
)
from tenure._store.tree.compiled cimport Item, Key


cdef inline Item* find_sorted_set(Call* c, bint* refused) noexcept nogil:
    return find_typed(c, c.arguments[1], TYPE_SORTED_SET, refused)


# ------------------------------------------------------------------------------------------------------------- adding

cdef uint32_t parse_zadd_options(Call* c, ZaddOptions* how) noexcept nogil:
    """Parse the options, and return the position of the first score."""
    cdef uint32_t i = 2
    cdef Key word
    while i < c.count:
        word = c.arguments[i]
        if is_keyword(word, b"nx"):
            how.nx = True
        elif is_keyword(word, b"xx"):
            how.xx = True
        elif is_keyword(word, b"gt"):
            how.gt = True
        elif is_keyword(word, b"lt"):
            how.lt = True
        elif is_keyword(word, b"ch"):
            how.ch = True
        elif is_keyword(word, b"incr"):
            how.incr = True
        else:
            break
        i += 1
    return i


cdef bint check_zadd_options(Call* c, const ZaddOptions* how, uint32_t begin) noexcept nogil:
    if begin == c.count or (c.count - begin) % 2:
        reply_syntax_error(c)
    elif how.nx and how.xx:
        reply_error(c, b"ERR XX and NX options at the same time are not compatible")
    elif (how.gt and how.nx) or (how.lt and how.nx) or (how.gt and how.lt):
        reply_error(c, b"ERR GT, LT, and/or NX options at the same time are not compatible")
    elif how.incr and c.count - begin > 2:
        reply_error(c, b"ERR INCR option supports a single increment-element pair")
    else:
        return True
    return False


cdef enum ZaddResult:
    ZADD_SKIPPED, ZADD_UNCHANGED, ZADD_UPDATED, ZADD_ADDED
    ZADD_NOT_A_NUMBER           # the sum is NaN
    ZADD_STORE_FULL


cdef ZaddResult add_member(Call* c, const ZaddOptions* how, Key member, double* score) noexcept nogil:
    """Add or update a member. `score` is the requested score on entry, and the member's score on return."""
    cdef bint refused
    cdef Element element
    cdef Item* item = find_sorted_set(c, &refused)
    cdef double old
    if item == NULL or not element_find(c.base, item, member, &element):
        if how.xx:
            return ZADD_SKIPPED
        return ZADD_ADDED if put_scored_member(c, c.arguments[1], member, score[0]) else ZADD_STORE_FULL
    if how.nx:
        return ZADD_SKIPPED
    old = score_of(&element)
    if how.incr:
        score[0] += old
        if isnan(score[0]):
            return ZADD_NOT_A_NUMBER
    if (how.lt and score[0] >= old) or (how.gt and score[0] <= old):
        return ZADD_SKIPPED
    if score[0] == old:
        return ZADD_UNCHANGED
    return ZADD_UPDATED if put_scored_member(c, c.arguments[1], member, score[0]) else ZADD_STORE_FULL


cdef void add_scored_members(Call* c, const ZaddOptions* how, const Vec[ScoredMember]* members) noexcept nogil:
    """Performs ZADD on the sorted set that the first argument names, and replies."""
    cdef int64_t counted = 0
    cdef bint refused
    cdef double score = 0
    cdef ZaddResult outcome = ZADD_SKIPPED
    cdef uint64_t i
    find_sorted_set(c, &refused)
    if refused:
        return
    for i in range(members.size):
        score = members.data[i].score
        outcome = add_member(c, how, members.data[i].member, &score)
        if outcome >= ZADD_NOT_A_NUMBER:
            break
        counted += outcome == ZADD_ADDED or (how.ch and outcome == ZADD_UPDATED)
    if how.incr:
        emit_change_events(c, b"zincr")
    if outcome == ZADD_NOT_A_NUMBER:
        reply_error(c, b"ERR resulting score is not a number (NaN)")
    elif not how.incr:
        reply_integer(c, counted)
    elif outcome == ZADD_SKIPPED:
        reply_nil(c)
    else:
        reply_float(c, score + 0.0)


cdef void run_zadd(Call* c, ZaddOptions* how) noexcept nogil:
    cdef uint32_t begin = parse_zadd_options(c, how), i
    cdef Vec[ScoredMember] members
    cdef ScoredMember one
    if not check_zadd_options(c, how, begin):
        return
    memset(&members, 0, sizeof(members))
    memset(&one, 0, sizeof(one))
    for i in range(begin, c.count, 2):
        one.member = c.arguments[i + 1]
        if not parse_float_or_reply(c, c.arguments[i], &one.score) or not record_write_result(c, members.push(one)):
            members.release()
            return
    add_scored_members(c, how, &members)
    members.release()


cdef void zadd(Call* c) noexcept nogil:
    cdef ZaddOptions how
    memset(&how, 0, sizeof(how))
    run_zadd(c, &how)


cdef void zincrby(Call* c) noexcept nogil:
    cdef ZaddOptions how
    memset(&how, 0, sizeof(how))
    how.incr = True
    run_zadd(c, &how)


cdef void zrem(Call* c) noexcept nogil:
    remove_elements(c, TYPE_SORTED_SET)


# ------------------------------------------------------------------------------------------------------------ reading

cdef void zcard(Call* c) noexcept nogil:
    reply_elements_count(c, TYPE_SORTED_SET)


cdef inline void reply_member_score(Call* c, const Item* item, Key member) noexcept nogil:
    cdef Element element
    if item != NULL and element_find(c.base, item, member, &element):
        reply_float(c, score_of(&element))
    else:
        reply_nil(c)


cdef void zscore(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_sorted_set(c, &refused)
    if not refused:
        reply_member_score(c, item, c.arguments[2])


cdef void zmscore(Call* c) noexcept nogil:
    cdef bint refused
    cdef Item* item = find_sorted_set(c, &refused)
    cdef uint32_t i
    if refused:
        return
    reply_array(c, c.count - 2)
    for i in range(2, c.count):
        reply_member_score(c, item, c.arguments[i])


cdef void reply_rank(Call* c, bint reversed) noexcept nogil:
    cdef bint refused
    cdef Element element
    cdef bint with_score = c.count == 4
    cdef Item* item
    cdef uint64_t rank
    if c.count > 4:
        reply_wrong_arity(c)
        return
    if with_score and not is_keyword(c.arguments[3], b"withscore"):
        reply_syntax_error(c)
        return
    item = find_sorted_set(c, &refused)
    if refused:
        return
    if item == NULL or not element_find(c.base, item, c.arguments[2], &element):
        if with_score:
            reply_nil_array(c)
        else:
            reply_nil(c)
        return
    rank = count_elements_below(c.base, item, element.key)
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

cdef void pop_scored_members(Call* c, Key key, Item* item, bint highest, uint64_t count, bint in_pairs) noexcept nogil:
    """Remove members from one end, and reply with an array of them and their scores."""
    cdef uint64_t all = elements_count(c.base, item), _i
    cdef Element element
    cdef ElementWalk w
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
            walk_previous(&w)
        else:
            walk_next(&w)
    record_write_result(c, drop_range(&c.store.head, c.database, key, all - count if highest else 0, count))


cdef void run_zpop(Call* c, bint highest) noexcept nogil:
    cdef bint refused
    cdef int64_t count = 1
    cdef Item* item
    if c.count > 3:
        reply_syntax_error(c)
        return
    if c.count == 3 and (not parse_integer(c.arguments[2], &count) or count < 0):
        reply_error(c, b"ERR value is out of range, must be positive")
        return
    item = find_sorted_set(c, &refused)
    if refused:
        return
    if item == NULL or count == 0:
        reply_array(c, 0)
    else:
        pop_scored_members(c, c.arguments[1], item, highest, <uint64_t>count, c.count == 3 and c.protocol == 3)


cdef void zpopmin(Call* c) noexcept nogil:
    run_zpop(c, False)


cdef void zpopmax(Call* c) noexcept nogil:
    run_zpop(c, True)


cdef void zmpop(Call* c) noexcept nogil:
    cdef int64_t count
    cdef bint highest, refused
    cdef Item* item
    cdef uint32_t i, word = parse_multi_pop_arguments(c, b"min", b"max", &count)
    if word == 0:
        return
    highest = is_keyword(c.arguments[word], b"max")
    for i in range(2, word):
        if should_keep_waiting(c, c.arguments[i], TYPE_SORTED_SET):
            continue
        item = find_typed(c, c.arguments[i], TYPE_SORTED_SET, &refused)
        if refused:
            return
        if item != NULL:
            reply_array(c, 2)
            reply_bulk(c, c.arguments[i])
            pop_scored_members(c, c.arguments[i], item, highest, <uint64_t>count, True)
            emit_change_events(c, b"zpopmax" if highest else b"zpopmin")
            return
    reply_nil_array(c)


declare(b"zadd", zadd, -4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET,
        b"1.2.0", b"Adds members, or updates their scores.")
declare(b"zcard", zcard, 2, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"1.2.0",
        b"Counts the members.")
declare(b"zincrby", zincrby, 4, FLAG_WRITE | FLAG_DENY_OOM | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"1.2.0",
        b"Adds to the score of a member.")
declare(b"zmpop", zmpop, -4, FLAG_WRITE | FLAG_COMPOUND | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"7.0.0",
        b"Pops members from the first non-empty sorted set.")
declare(b"zmscore", zmscore, -3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"6.2.0",
        b"Returns several members' scores.")
declare(b"zpopmax", zpopmax, -2, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND, 1, 1, 1, GROUP_SORTED_SET, b"5.0.0",
        b"Pops the members with the highest scores.")
declare(b"zpopmin", zpopmin, -2, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND, 1, 1, 1, GROUP_SORTED_SET, b"5.0.0",
        b"Pops the members with the lowest scores.")
declare(b"zrandmember", zrandmember, -2, FLAG_READ, 1, 1, 1, GROUP_SORTED_SET, b"6.2.0", b"Returns members at random.")
declare(b"zrank", zrank, -3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"2.0.0",
        b"Returns the rank of a member, from the lowest score.")
declare(b"zrem", zrem, -3, FLAG_WRITE | FLAG_FAST | FLAG_COMPOUND | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"1.2.0",
        b"Removes members.")
declare(b"zrevrank", zrevrank, -3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"2.0.0",
        b"Returns the rank of a member, from the highest score.")
declare(b"zscore", zscore, 3, FLAG_READ | FLAG_FAST | FLAG_SHORT_REPLY, 1, 1, 1, GROUP_SORTED_SET, b"1.2.0",
        b"Returns the score of a member.")
