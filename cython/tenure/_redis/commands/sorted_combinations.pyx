"""ZUNION, ZINTER, ZDIFF and their variants. Members of a plain set have the score 1."""

from libc.math cimport isnan
from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_LINEAR, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_SORTED_SET,
    Call, declare, is_keyword, parse_float, parse_integer, parse_integer_or_reply, read_key, reply_error, reply_integer,
    reply_syntax_error, reply_wrong_type,
)
from tenure._redis.encodings.compiled cimport (
    ScoredMember, member_of, reply_scored_header, reply_scored_member, score_of, sort_scored_members, store_scored_members,
)
from tenure._store.state.compiled cimport (
    TYPE_SET, TYPE_SORTED_SET, Element, ElementWalk, element_find, elements_count, walk_element, walk_first, walk_next,
)
from tenure._store.tree.compiled cimport Item, Key

cdef enum ResultMode:
    RESULT_REPLY, RESULT_STORE, RESULT_COUNT

cdef enum Aggregate:
    AGGREGATE_SUM, AGGREGATE_MIN, AGGREGATE_MAX

cdef struct SourceSet:
    Item* item                  # null for an empty set
    double weight
    uint64_t size
    uint32_t order              # its index among the source keys

cdef struct SourceSets:
    Vec[SourceSet] sets
    Aggregate aggregate
    bint with_scores            # WITHSCORES
    uint64_t limit              # LIMIT of ZINTERCARD

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort_sources "std::sort"(
        SourceSet* begin, SourceSet* end, bint (*before)(SourceSet a, SourceSet b) noexcept nogil) noexcept


# ---------------------------------------------------------------------------------------------------------- arguments

cdef bint find_source_sets(Call* c, uint32_t begin, uint32_t count, SourceSets* s) noexcept nogil:
    cdef SourceSet one
    cdef uint32_t i
    for i in range(count):
        one.item = read_key(c, c.arguments[begin + i])
        if one.item != NULL and one.item.type != TYPE_SORTED_SET and one.item.type != TYPE_SET:
            reply_wrong_type(c)
            return False
        one.weight = 1
        one.size = elements_count(c.base, one.item) if one.item != NULL else 0
        one.order = i
        if not s.sets.push(one):
            c.out_of_memory = c.store_full = True
            return False
    return True


cdef bint parse_weights(Call* c, uint32_t begin, SourceSets* s) noexcept nogil:
    cdef uint32_t i
    for i in range(<uint32_t>s.sets.size):
        if not parse_float(c.arguments[begin + i], &s.sets.data[i].weight):
            reply_error(c, b"ERR weight value is not a float")
            return False
    return True


cdef bint parse_aggregate(Call* c, Key word, SourceSets* s) noexcept nogil:
    if is_keyword(word, b"sum"):
        s.aggregate = AGGREGATE_SUM
    elif is_keyword(word, b"min"):
        s.aggregate = AGGREGATE_MIN
    elif is_keyword(word, b"max"):
        s.aggregate = AGGREGATE_MAX
    else:
        reply_syntax_error(c)
        return False
    return True


cdef bint parse_combination_limit(Call* c, Key argument, SourceSets* s) noexcept nogil:
    cdef int64_t limit
    if not parse_integer(argument, &limit) or limit < 0:
        reply_error(c, b"ERR LIMIT can't be negative")
        return False
    s.limit = <uint64_t>(limit if limit else INT64_MAX)
    return True


cdef bint parse_combination_options(Call* c, uint32_t i, SetOperation how, ResultMode mode, SourceSets* s) noexcept nogil:
    cdef bint scored = how != DIFFERENCE and mode != RESULT_COUNT
    cdef Key word
    while i < c.count:
        word = c.arguments[i]
        if scored and is_keyword(word, b"weights") and i + s.sets.size < c.count:
            if not parse_weights(c, i + 1, s):
                return False
            i += <uint32_t>s.sets.size
        elif scored and is_keyword(word, b"aggregate") and i + 1 < c.count:
            i += 1
            if not parse_aggregate(c, c.arguments[i], s):
                return False
        elif mode == RESULT_REPLY and is_keyword(word, b"withscores"):
            s.with_scores = True
        elif mode == RESULT_COUNT and is_keyword(word, b"limit") and i + 1 < c.count:
            i += 1
            if not parse_combination_limit(c, c.arguments[i], s):
                return False
        else:
            reply_syntax_error(c)
            return False
        i += 1
    return True


cdef bint parse_combination_request(
        Call* c, uint32_t begin, SetOperation how, ResultMode mode, SourceSets* s
) noexcept nogil:
    """Parse `numkeys` at position `begin`, the keys and the options. On failure, reply with an error and return False."""
    cdef char text[128]
    cdef int64_t count
    if not parse_integer_or_reply(c, c.arguments[begin], &count):
        return False
    if count < 1:
        snprintf(text, sizeof(text), b"ERR at least 1 input key is needed for '%s' command", c.command.name)
        reply_error(c, text)
        return False
    if count > <int64_t>c.count - begin - 1:
        reply_syntax_error(c)
        return False
    return find_source_sets(c, begin + 1, <uint32_t>count, s) and parse_combination_options(
        c, begin + 1 + <uint32_t>count, how, mode, s)


# -------------------------------------------------------------------------------------------------------- combinations

cdef inline ScoredMember scored_member_of(const Item* item, const Element* element) noexcept nogil:
    cdef ScoredMember one
    one.member = member_of(element) if item.type == TYPE_SORTED_SET else element.key
    one.score = score_of(element) if item.type == TYPE_SORTED_SET else 1
    return one


cdef inline double weighted_score(double score, double weight) noexcept nogil:
    score *= weight
    return 0 if isnan(score) else score         # an infinite score with weight 0


cdef inline double aggregate_scores(Aggregate how, double a, double b) noexcept nogil:
    if how == AGGREGATE_SUM:
        a += b
        return 0 if isnan(a) else a             # the sum of inf and -inf
    if how == AGGREGATE_MIN:
        return b if b < a else a
    return b if b > a else a


cdef bint is_smaller_source(SourceSet a, SourceSet b) noexcept nogil:
    return a.size < b.size or (a.size == b.size and a.order < b.order)


cdef bint intersect_member(Call* c, const SourceSets* s, double score, ScoredMember* one) noexcept nogil:
    """Whether a member that has `score` in the first set belongs to the intersection. Aggregates its other scores."""
    cdef SourceSet* other
    cdef Element element
    cdef uint64_t i
    for i in range(1, s.sets.size):
        other = &s.sets.data[i]
        if other.item != s.sets.data[i - 1].item:       # a repeated key needs no second search
            if other.item == NULL or not element_find(c.base, other.item, one.member, &element):
                return False
            score = scored_member_of(other.item, &element).score
        one.score = aggregate_scores(s.aggregate, one.score, score * other.weight)
    return True


cdef bint prepare_difference(Call* c, const SourceSets* s, SubtractedSets* others) noexcept nogil:
    cdef Vec[Item*] items
    cdef bint enough = True
    cdef size_t i
    memset(&items, 0, sizeof(items))
    for i in range(s.sets.size):
        enough = enough and items.push(s.sets.data[i].item)
    enough = enough and subtracted_sets_init(c, others, items.data, items.size)
    items.release()
    return enough


cdef bint compute_union(Call* c, const SourceSets* s, Vec[ScoredMember]* found) noexcept nogil:
    """Fill `found` with the union. False if out of memory."""
    cdef int64_t number = 0
    cdef DistinctMembers distinct
    cdef Element element
    cdef ScoredMember one
    cdef SourceSet* source
    cdef ElementWalk w
    cdef size_t i
    distinct_init(&distinct)
    for i in range(s.sets.size):
        source = &s.sets.data[i]
        if source.item == NULL:
            continue
        walk_first(&w, c.base, source.item)
        while number >= 0 and walk_element(&w, &element):
            one = scored_member_of(source.item, &element)
            one.score = weighted_score(one.score, source.weight)
            number = distinct_intern(&distinct, one.member)
            if 0 <= number < <int64_t>found.size:
                found.data[number].score = aggregate_scores(s.aggregate, found.data[number].score, one.score)
            elif number >= 0 and not found.push(one):
                number = -1
            walk_next(&w)
    distinct_release(&distinct)
    return number >= 0


cdef uint64_t combine_sorted_sets(Call* c, SourceSets* s, SetOperation how, Vec[ScoredMember]* found) noexcept nogil:
    """Count the result's members up to the limit, and add them to `found` unless it is null."""
    cdef SourceSet* first = s.sets.data
    cdef uint64_t count = 0
    cdef SubtractedSets others
    cdef Element element
    cdef ScoredMember one
    cdef double score
    cdef ElementWalk w
    if how != DIFFERENCE:       # smallest set first, as in Redis, because a sum of floats depends on the order
        sort_sources(s.sets.data, s.sets.data + s.sets.size, is_smaller_source)
    if how == UNION:
        if not compute_union(c, s, found):
            c.out_of_memory = c.store_full = True
        return found.size
    if first.item == NULL:
        return 0
    if how == DIFFERENCE and not prepare_difference(c, s, &others):
        c.out_of_memory = c.store_full = True
        return 0
    walk_first(&w, c.base, first.item)
    while count < s.limit and walk_element(&w, &element):
        one = scored_member_of(first.item, &element)
        score = one.score
        one.score = weighted_score(score, first.weight)
        if intersect_member(c, s, score, &one) if how == INTERSECTION else not is_subtracted(c, &others, one.member):
            count += 1
            if found != NULL and not found.push(one):
                c.out_of_memory = c.store_full = True
                break
        walk_next(&w)
    if how == DIFFERENCE:
        subtracted_sets_release(&others)
    return count


cdef void reply_scored_members(Call* c, const Vec[ScoredMember]* found, bint scores) noexcept nogil:
    cdef uint64_t i
    reply_scored_header(c, found.size, scores)
    for i in range(found.size):
        reply_scored_member(c, found.data[i].member, found.data[i].score, scores)


cdef void run_sorted_set_operation(Call* c, SetOperation how, ResultMode mode) noexcept nogil:
    cdef SourceSets s
    cdef Vec[ScoredMember] found
    memset(&s, 0, sizeof(s))
    memset(&found, 0, sizeof(found))
    s.limit = <uint64_t>INT64_MAX
    if parse_combination_request(c, 2 if mode == RESULT_STORE else 1, how, mode, &s):
        if mode == RESULT_COUNT:
            reply_integer(c, <int64_t>combine_sorted_sets(c, &s, how, NULL))
        else:
            combine_sorted_sets(c, &s, how, &found)
            sort_scored_members(&found)
            if mode == RESULT_REPLY:
                reply_scored_members(c, &found, s.with_scores)
            elif not c.store_full:
                store_scored_members(c, c.arguments[1], &found)
    found.release()
    s.sets.release()


cdef void zunion(Call* c) noexcept nogil:
    run_sorted_set_operation(c, UNION, RESULT_REPLY)


cdef void zinter(Call* c) noexcept nogil:
    run_sorted_set_operation(c, INTERSECTION, RESULT_REPLY)


cdef void zdiff(Call* c) noexcept nogil:
    run_sorted_set_operation(c, DIFFERENCE, RESULT_REPLY)


cdef void zunionstore(Call* c) noexcept nogil:
    run_sorted_set_operation(c, UNION, RESULT_STORE)


cdef void zinterstore(Call* c) noexcept nogil:
    run_sorted_set_operation(c, INTERSECTION, RESULT_STORE)


cdef void zdiffstore(Call* c) noexcept nogil:
    run_sorted_set_operation(c, DIFFERENCE, RESULT_STORE)


cdef void zintercard(Call* c) noexcept nogil:
    run_sorted_set_operation(c, INTERSECTION, RESULT_COUNT)


declare(b"zdiff", zdiff, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"6.2.0",
        b"Returns the difference of sets.")
declare(b"zdiffstore", zdiffstore, -4,
        FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_MOVABLE_KEYS | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1,
        GROUP_SORTED_SET, b"6.2.0", b"Stores the difference of sets.")
declare(b"zinter", zinter, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"6.2.0",
        b"Returns the intersection of sets.")
declare(b"zintercard", zintercard, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"7.0.0",
        b"Counts the members of the intersection of sets.")
declare(b"zinterstore", zinterstore, -4,
        FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_MOVABLE_KEYS | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1,
        GROUP_SORTED_SET, b"2.0.0", b"Stores the intersection of sets.")
declare(b"zunion", zunion, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"6.2.0",
        b"Returns the union of sets.")
declare(b"zunionstore", zunionstore, -4,
        FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_MOVABLE_KEYS | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1,
        GROUP_SORTED_SET, b"2.0.0", b"Stores the union of sets.")
