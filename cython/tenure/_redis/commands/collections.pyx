"""Helpers shared by the collection commands: counting, removing, picking random elements, and parsing."""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdlib cimport free
from libc.string cimport memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    MAX_REPLY_BYTES, Call, find_typed, is_keyword, parse_integer, parse_integer_or_reply, random_below, record_write_result,
    reply_array, reply_bulk, reply_error, reply_integer, reply_nil, reply_syntax_error, sample_ranks,
)
from tenure._redis.encodings.compiled cimport member_of, reply_scored_member, score_of
from tenure._store.state.compiled cimport TYPE_SORTED_SET, Element, Type, drop_element, key_find
from tenure._store.tree.compiled cimport Item

cdef enum:
    EMPTY_ELEMENT_BYTES = 6     # "$0\r\n\r\n"


cdef bint check_reply_capacity(Call* c, uint64_t count) noexcept nogil:
    """Whether `count` empty elements would fit into one reply. If not, replies with an error."""
    if count <= MAX_REPLY_BYTES // EMPTY_ELEMENT_BYTES:
        return True
    reply_error(c, b"ERR the reply would be too large: ask for less at once")
    return False


cdef void reply_elements_count(Call* c, Type type) noexcept nogil:
    """HLEN, SCARD, ZCARD."""
    cdef bint refused
    cdef const Item* item = find_typed(c, c.arguments[1], type, &refused)
    if not refused:
        reply_integer(c, <int64_t>find_live_fields(c, item).count)


cdef void remove_elements(Call* c, Type type) noexcept nogil:
    """HDEL, SREM, ZREM: key element [element ...]."""
    cdef bint refused
    cdef Element element
    cdef const Item* item = find_typed(c, c.arguments[1], type, &refused)
    cdef int64_t gone = 0
    cdef uint32_t i
    if refused or c.store_full:
        return
    for i in range(2, c.count):
        if i > 2:               # the collection may have moved, or been deleted with its last element
            item = key_find(c.base, c.root, c.database, c.arguments[1])
        if find_field_for_write(c, item, c.arguments[i], &element):
            if not record_write_result(c, drop_element(&c.store.head, c.database, c.arguments[1], c.arguments[i])):
                return
            gone += 1
    reply_integer(c, gone)


cdef void reply_element(Call* c, const LiveFields* live, const Element* listed, uint64_t number, bint values) noexcept nogil:
    cdef Element element = listed[number] if listed != NULL else live_field_at(c, live, number)
    if live.hash.type == TYPE_SORTED_SET:
        reply_scored_member(c, member_of(&element), score_of(&element), values)
        return
    if values and c.protocol == 3:
        reply_array(c, 2)
    reply_bulk(c, element.key)
    if values:
        reply_bulk(c, element.value)


cdef void reply_sample(Call* c, const LiveFields* live, uint64_t count, bint repeats, bint values) noexcept nogil:
    cdef uint64_t* numbers = NULL
    cdef uint64_t i = 0
    cdef Vec[Element] listed
    memset(&listed, 0, sizeof(listed))
    if not repeats:
        numbers = sample_ranks(live.count, count)
        c.out_of_memory = c.out_of_memory or numbers == NULL
    if is_listing_faster(live, count):
        listed = list_live_fields(c, live)
    reply_array(c, count * (2 if values and c.protocol == 2 else 1))
    while i < count and not c.out_of_memory:
        reply_element(c, live, listed.data, random_below(live.count) if repeats else numbers[i], values)
        i += 1
    listed.release()
    free(numbers)


cdef void reply_random_elements(Call* c, Type type, const char* with_values) noexcept nogil:
    """HRANDFIELD, ZRANDMEMBER: key [count [`with_values`]]. Replies with random elements, optionally with their values."""
    cdef bint refused, values = c.count == 4
    cdef Item* item
    cdef int64_t count = 0
    cdef LiveFields live
    if c.count > 2 and not parse_integer_or_reply(c, c.arguments[2], &count):
        return
    if c.count > 4 or (values and not is_keyword(c.arguments[3], with_values)):
        reply_syntax_error(c)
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
    live = find_live_fields(c, item)
    if c.count == 2:
        reply_element(c, &live, NULL, random_below(live.count), False)
    elif not c.undecided and (count >= 0 or check_reply_capacity(c, <uint64_t>-count * (2 if values else 1))):
        reply_sample(c, &live, <uint64_t>-count if count < 0 else min(<uint64_t>count, live.count), count < 0, values)


cdef uint32_t parse_multi_pop_arguments(Call* c, const char* one, const char* other, int64_t* count) noexcept nogil:
    """Parses the arguments of LMPOP and ZMPOP: numkeys key [key ...] `one`|`other` [COUNT count]. Returns the position
    of `one` or `other`, which follows the last key. After replying with an error, returns 0.
    """
    cdef int64_t keys
    cdef uint32_t word
    count[0] = 1
    if not parse_integer(c.arguments[1], &keys) or keys < 1:
        reply_error(c, b"ERR numkeys should be greater than 0")
        return 0
    if keys > <int64_t>c.count - 3:
        reply_syntax_error(c)
        return 0
    word = 2 + <uint32_t>keys
    if not is_keyword(c.arguments[word], one) and not is_keyword(c.arguments[word], other):
        reply_syntax_error(c)
        return 0
    if c.count == word + 1:
        return word
    if c.count == word + 2 or not is_keyword(c.arguments[word + 1], b"count"):
        reply_syntax_error(c)
        return 0
    if not parse_integer(c.arguments[word + 2], count) or count[0] < 1:
        reply_error(c, b"ERR count should be greater than 0")
        return 0
    if c.count > word + 3:
        reply_syntax_error(c)
        return 0
    return word
