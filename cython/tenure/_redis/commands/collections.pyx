"""The parts of commands that collection types share: counting, removing, picking random elements, and parsing."""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdlib cimport free

from tenure._redis.call cimport (
    MAX_REPLY, Call, changed, find_typed, is_word, parse_integer, reply_array, reply_bulk, reply_error, reply_integer,
    reply_nil, reply_syntax, take_integer,
)
from tenure._redis.encodings.scored cimport member_of, reply_scored, score_of
from tenure._redis.random cimport random_below, sample_ranks
from tenure._store.effects cimport drop_element
from tenure._store.elements cimport TYPE_SORTED_SET, Element, Walk, element_find, elements_count, walk_element, walk_select
from tenure._store.node cimport Item

cdef enum:
    EMPTY_ELEMENT_BYTES = 6     # "$0\r\n\r\n"


cdef bint reply_can_hold(Call* c, uint64_t count) noexcept nogil:
    if count <= MAX_REPLY // EMPTY_ELEMENT_BYTES:
        return True
    reply_error(c, b"ERR the reply would be too large: ask for less at once")
    return False


cdef void reply_elements_count(Call* c, Type type) noexcept nogil:
    cdef bint refused
    cdef const Item* item = find_typed(c, c.arguments[1], type, &refused)
    if not refused:
        reply_integer(c, <int64_t>elements_count(c.base, item) if item != NULL else 0)


cdef void remove_elements(Call* c, Type type) noexcept nogil:
    cdef bint refused
    cdef Element element
    cdef const Item* item = find_typed(c, c.arguments[1], type, &refused)
    cdef int64_t gone = 0
    cdef uint32_t i
    if refused:
        return
    for i in range(2, c.count):
        if item != NULL and element_find(c.base, item, c.arguments[i], &element):
            if not changed(c, drop_element(&c.store.head, c.database, c.arguments[1], c.arguments[i])):
                return
            gone += 1
            # It may have moved, or been deleted with its last element.
            item = find_typed(c, c.arguments[1], type, &refused)
    reply_integer(c, gone)


cdef void reply_element(Call* c, const Item* item, uint64_t rank, bint values) noexcept nogil:
    cdef Walk w
    cdef Element element
    walk_select(&w, c.base, item, rank)
    walk_element(&w, &element)
    if item.type == TYPE_SORTED_SET:
        reply_scored(c, member_of(&element), score_of(&element), values)
        return
    if values and c.protocol == 3:
        reply_array(c, 2)
    reply_bulk(c, element.key)
    if values:
        reply_bulk(c, element.value)


cdef void reply_random_elements(Call* c, Type type, const char* with_values) noexcept nogil:
    cdef bint refused, values = c.count == 4
    cdef Item* item
    cdef int64_t count = 0, i
    cdef uint64_t all
    cdef uint64_t* ranks
    if c.count > 2 and not take_integer(c, c.arguments[2], &count):
        return
    if c.count > 4 or (values and not is_word(c.arguments[3], with_values)):
        reply_syntax(c)
        return
    if count < -(INT64_MAX // 2) or (values and count > INT64_MAX // 2):
        reply_error(c, b"ERR value is out of range")
        return
    item = find_typed(c, c.arguments[1], type, &refused)
    if refused:
        return
    if item == NULL:
        if c.count == 2:
            reply_nil(c)
        else:
            reply_array(c, 0)
        return
    all = elements_count(c.base, item)
    if c.count == 2:
        reply_element(c, item, random_below(all), False)
        return
    if count < 0:
        if not reply_can_hold(c, <uint64_t>-count * (2 if values else 1)):
            return
        reply_array(c, <uint64_t>-count * (2 if values and c.protocol == 2 else 1))
        while count and not c.lost:
            reply_element(c, item, random_below(all), values)
            count += 1
        return
    ranks = sample_ranks(all, <uint64_t>count)
    if ranks == NULL:
        c.lost = True
        return
    count = min(count, <int64_t>all)
    reply_array(c, <uint64_t>count * (2 if values and c.protocol == 2 else 1))
    for i in range(count):
        reply_element(c, item, ranks[i], values)
    free(ranks)


cdef uint32_t take_multi_pop(Call* c, const char* one, const char* other, int64_t* count) noexcept nogil:
    cdef int64_t keys
    cdef uint32_t word
    count[0] = 1
    if not parse_integer(c.arguments[1], &keys) or keys < 1:
        reply_error(c, b"ERR numkeys should be greater than 0")
        return 0
    if keys > <int64_t>c.count - 3:
        reply_syntax(c)
        return 0
    word = 2 + <uint32_t>keys
    if not is_word(c.arguments[word], one) and not is_word(c.arguments[word], other):
        reply_syntax(c)
        return 0
    if c.count == word + 1:
        return word
    if c.count == word + 2 or not is_word(c.arguments[word + 1], b"count"):
        reply_syntax(c)
        return 0
    if not parse_integer(c.arguments[word + 2], count) or count[0] < 1:
        reply_error(c, b"ERR count should be greater than 0")
        return 0
    if c.count > word + 3:
        reply_syntax(c)
        return 0
    return word
