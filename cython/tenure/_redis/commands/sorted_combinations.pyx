"""ZUNION, ZINTER, ZDIFF and their variants. Members of a plain set have the score 1."""

from libc.math cimport isnan
from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_GROWS, FLAG_LINEAR, FLAG_MANY, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_SHORT_REPLY, FLAG_WRITE, GROUP_SORTED_SET, Call,
    declare, is_word, parse_float, parse_integer, read_key, reply_error, reply_integer, reply_syntax, reply_wrong_type,
    take_integer,
)
from tenure._redis.encodings.compiled cimport (
    Scored, member_of, reply_scored, reply_scored_header, score_of, sort_scored, store_scored,
)
from tenure._store.state.compiled cimport (
    TYPE_SET, TYPE_SORTED_SET, Element, Walk, element_find, elements_count, walk_element, walk_first, walk_next,
)
from tenure._store.tree.compiled cimport Item, Key

cdef enum Purpose:
    SAYS, STORES, COUNTS

cdef enum Aggregate:
    SUM, LEAST, GREATEST

cdef struct Source:
    Item* item                  # null for an empty set
    double weight
    uint64_t size
    uint32_t order              # its index among the source keys

cdef struct Sources:
    Vec[Source] sets
    Aggregate aggregate
    bint scores                 # WITHSCORES
    uint64_t limit              # LIMIT of ZINTERCARD

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort_sources "std::sort"(
        Source* begin, Source* end, bint (*before)(Source a, Source b) noexcept nogil) noexcept


# ---------------------------------------------------------------------------------------------------------- arguments

cdef bint take_source_sets(Call* c, uint32_t begin, uint32_t count, Sources* s) noexcept nogil:
    cdef Source one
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
            c.lost = c.full = True
            return False
    return True


cdef bint take_weights(Call* c, uint32_t begin, Sources* s) noexcept nogil:
    cdef uint32_t i
    for i in range(<uint32_t>s.sets.size):
        if not parse_float(c.arguments[begin + i], &s.sets.data[i].weight):
            reply_error(c, b"ERR weight value is not a float")
            return False
    return True


cdef bint take_aggregate(Call* c, Key word, Sources* s) noexcept nogil:
    if is_word(word, b"sum"):
        s.aggregate = SUM
    elif is_word(word, b"min"):
        s.aggregate = LEAST
    elif is_word(word, b"max"):
        s.aggregate = GREATEST
    else:
        reply_syntax(c)
        return False
    return True


cdef bint take_combination_limit(Call* c, Key argument, Sources* s) noexcept nogil:
    cdef int64_t limit
    if not parse_integer(argument, &limit) or limit < 0:
        reply_error(c, b"ERR LIMIT can't be negative")
        return False
    s.limit = <uint64_t>(limit if limit else INT64_MAX)
    return True


cdef bint take_combination_options(Call* c, uint32_t i, Combination how, Purpose purpose, Sources* s) noexcept nogil:
    cdef bint scored = how != DIFFERENCE and purpose != COUNTS
    cdef Key word
    while i < c.count:
        word = c.arguments[i]
        if scored and is_word(word, b"weights") and i + s.sets.size < c.count:
            if not take_weights(c, i + 1, s):
                return False
            i += <uint32_t>s.sets.size
        elif scored and is_word(word, b"aggregate") and i + 1 < c.count:
            i += 1
            if not take_aggregate(c, c.arguments[i], s):
                return False
        elif purpose == SAYS and is_word(word, b"withscores"):
            s.scores = True
        elif purpose == COUNTS and is_word(word, b"limit") and i + 1 < c.count:
            i += 1
            if not take_combination_limit(c, c.arguments[i], s):
                return False
        else:
            reply_syntax(c)
            return False
        i += 1
    return True


cdef bint take_sources(Call* c, uint32_t begin, Combination how, Purpose purpose, Sources* s) noexcept nogil:
    """Parse `numkeys` at position `begin`, the keys and the options. On failure, reply with an error and return False."""
    cdef char text[128]
    cdef int64_t count
    if not take_integer(c, c.arguments[begin], &count):
        return False
    if count < 1:
        snprintf(text, sizeof(text), b"ERR at least 1 input key is needed for '%s' command", c.command.name)
        reply_error(c, text)
        return False
    if count > <int64_t>c.count - begin - 1:
        reply_syntax(c)
        return False
    return take_source_sets(c, begin + 1, <uint32_t>count, s) and take_combination_options(
        c, begin + 1 + <uint32_t>count, how, purpose, s)


# -------------------------------------------------------------------------------------------------------- combinations

cdef inline Scored scored_in(const Item* item, const Element* element) noexcept nogil:
    cdef Scored one
    one.member = member_of(element) if item.type == TYPE_SORTED_SET else element.key
    one.score = score_of(element) if item.type == TYPE_SORTED_SET else 1
    return one


cdef inline double weighted(double score, double weight) noexcept nogil:
    score *= weight
    return 0 if isnan(score) else score         # an infinite score with weight 0


cdef inline double aggregated(Aggregate how, double a, double b) noexcept nogil:
    if how == SUM:
        a += b
        return 0 if isnan(a) else a             # the sum of inf and -inf
    if how == LEAST:
        return b if b < a else a
    return b if b > a else a


cdef bint smaller(Source a, Source b) noexcept nogil:
    return a.size < b.size or (a.size == b.size and a.order < b.order)


cdef bint is_in_all(Call* c, const Sources* s, double score, Scored* one) noexcept nogil:
    """Whether a member that has `score` in the first set belongs to the intersection. Aggregates its other scores."""
    cdef Source* other
    cdef Element element
    cdef uint64_t i
    for i in range(1, s.sets.size):
        other = &s.sets.data[i]
        if other.item != s.sets.data[i - 1].item:       # a repeated key needs no second search
            if other.item == NULL or not element_find(c.base, other.item, one.member, &element):
                return False
            score = scored_in(other.item, &element).score
        one.score = aggregated(s.aggregate, one.score, score * other.weight)
    return True


cdef bint prepare_difference(Call* c, const Sources* s, Subtracted* others) noexcept nogil:
    cdef Vec[Item*] items
    cdef bint enough = True
    cdef size_t i
    memset(&items, 0, sizeof(items))
    for i in range(s.sets.size):
        enough = enough and items.push(s.sets.data[i].item)
    enough = enough and prepare_subtracted(c, others, items.data, items.size)
    items.release()
    return enough


cdef bint unite(Call* c, const Sources* s, Vec[Scored]* found) noexcept nogil:
    """Fill `found` with the union. False if out of memory."""
    cdef int64_t number = 0
    cdef Distinct distinct
    cdef Element element
    cdef Scored one
    cdef Source* source
    cdef Walk w
    cdef size_t i
    distinct_init(&distinct)
    for i in range(s.sets.size):
        source = &s.sets.data[i]
        if source.item == NULL:
            continue
        walk_first(&w, c.base, source.item)
        while number >= 0 and walk_element(&w, &element):
            one = scored_in(source.item, &element)
            one.score = weighted(one.score, source.weight)
            number = distinct_number(&distinct, one.member)
            if 0 <= number < <int64_t>found.size:
                found.data[number].score = aggregated(s.aggregate, found.data[number].score, one.score)
            elif number >= 0 and not found.push(one):
                number = -1
            walk_next(&w)
    distinct_release(&distinct)
    return number >= 0


cdef uint64_t combine_scored(Call* c, Sources* s, Combination how, Vec[Scored]* found) noexcept nogil:
    """Count the result's members up to the limit, and add them to `found` unless it is null."""
    cdef Source* first = s.sets.data
    cdef uint64_t count = 0
    cdef Subtracted others
    cdef Element element
    cdef Scored one
    cdef double score
    cdef Walk w
    if how != DIFFERENCE:       # smallest set first, as in Redis, because a sum of floats depends on the order
        sort_sources(s.sets.data, s.sets.data + s.sets.size, smaller)
    if how == UNION:
        if not unite(c, s, found):
            c.lost = c.full = True
        return found.size
    if first.item == NULL:
        return 0
    if how == DIFFERENCE and not prepare_difference(c, s, &others):
        c.lost = c.full = True
        return 0
    walk_first(&w, c.base, first.item)
    while count < s.limit and walk_element(&w, &element):
        one = scored_in(first.item, &element)
        score = one.score
        one.score = weighted(score, first.weight)
        if is_in_all(c, s, score, &one) if how == INTERSECTION else not is_subtracted(c, &others, one.member):
            count += 1
            if found != NULL and not found.push(one):
                c.lost = c.full = True
                break
        walk_next(&w)
    if how == DIFFERENCE:
        release_subtracted(&others)
    return count


cdef void reply_combined_scored(Call* c, const Vec[Scored]* found, bint scores) noexcept nogil:
    cdef uint64_t i
    reply_scored_header(c, found.size, scores)
    for i in range(found.size):
        reply_scored(c, found.data[i].member, found.data[i].score, scores)


cdef void run_combination(Call* c, Combination how, Purpose purpose) noexcept nogil:
    cdef Sources s
    cdef Vec[Scored] found
    memset(&s, 0, sizeof(s))
    memset(&found, 0, sizeof(found))
    s.limit = <uint64_t>INT64_MAX
    if take_sources(c, 2 if purpose == STORES else 1, how, purpose, &s):
        if purpose == COUNTS:
            reply_integer(c, <int64_t>combine_scored(c, &s, how, NULL))
        else:
            combine_scored(c, &s, how, &found)
            sort_scored(&found)
            if purpose == SAYS:
                reply_combined_scored(c, &found, s.scores)
            elif not c.full:
                store_scored(c, c.arguments[1], &found)
    found.release()
    s.sets.release()


cdef void zunion(Call* c) noexcept nogil:
    run_combination(c, UNION, SAYS)


cdef void zinter(Call* c) noexcept nogil:
    run_combination(c, INTERSECTION, SAYS)


cdef void zdiff(Call* c) noexcept nogil:
    run_combination(c, DIFFERENCE, SAYS)


cdef void zunionstore(Call* c) noexcept nogil:
    run_combination(c, UNION, STORES)


cdef void zinterstore(Call* c) noexcept nogil:
    run_combination(c, INTERSECTION, STORES)


cdef void zdiffstore(Call* c) noexcept nogil:
    run_combination(c, DIFFERENCE, STORES)


cdef void zintercard(Call* c) noexcept nogil:
    run_combination(c, INTERSECTION, COUNTS)


declare(b"zdiff", zdiff, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"6.2.0",
        b"Returns the difference of sets.")
declare(b"zdiffstore", zdiffstore, -4, FLAG_WRITE | FLAG_GROWS | FLAG_MANY | FLAG_MOVABLE_KEYS | FLAG_SHORT_REPLY | FLAG_LINEAR,
        1, 1, 1, GROUP_SORTED_SET, b"6.2.0", b"Stores the difference of sets.")
declare(b"zinter", zinter, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"6.2.0",
        b"Returns the intersection of sets.")
declare(b"zintercard", zintercard, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"7.0.0",
        b"Counts the members of the intersection of sets.")
declare(b"zinterstore", zinterstore, -4,
        FLAG_WRITE | FLAG_GROWS | FLAG_MANY | FLAG_MOVABLE_KEYS | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1, GROUP_SORTED_SET,
        b"2.0.0", b"Stores the intersection of sets.")
declare(b"zunion", zunion, -3, FLAG_READ | FLAG_MOVABLE_KEYS, 0, 0, 0, GROUP_SORTED_SET, b"6.2.0",
        b"Returns the union of sets.")
declare(b"zunionstore", zunionstore, -4,
        FLAG_WRITE | FLAG_GROWS | FLAG_MANY | FLAG_MOVABLE_KEYS | FLAG_SHORT_REPLY | FLAG_LINEAR, 1, 1, 1, GROUP_SORTED_SET,
        b"2.0.0", b"Stores the union of sets.")
