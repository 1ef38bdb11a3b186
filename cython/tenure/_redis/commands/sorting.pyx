"""SORT: sorts the elements of a list, set or sorted set. BY sorts by the values of other keys, and GET returns such values.

The patterns of BY and GET select a value for each element. `#` selects the element itself. In any other pattern, the element
replaces the first `*`. The result names a string key or, if it ends in `->field`, a field of a hash.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.string cimport memchr, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_COMPOUND, FLAG_DENY_OOM, FLAG_MOVABLE_KEYS, FLAG_READ, FLAG_WRITE, GROUP_GENERIC, Call, declare, has_expired,
    is_keyword, parse_float, parse_integer_or_reply, read_key, reply_array, reply_bulk, reply_error, reply_nil,
    reply_syntax_error, reply_wrong_type,
)
from tenure._redis.encodings.compiled cimport member_of
from tenure._store.state.compiled cimport (
    TYPE_HASH, TYPE_LIST, TYPE_SET, TYPE_SORTED_SET, TYPE_STRING, Element, ElementWalk, expiry_of, has_only_expired_fields,
    is_claimed, key_find, value_bytes, walk_element, walk_first, walk_next,
)
from tenure._store.tree.compiled cimport Item, Key, key_compare

cdef struct SortEntry:
    Key element
    Key weight                  # the value to sort by; `bytes` is null if there is none
    double number

cdef extern from "<algorithm>" namespace "std" nogil:
    void sort(SortEntry* begin, SortEntry* end, bint (*before)(SortEntry a, SortEntry b) noexcept nogil) noexcept
    void reverse(SortEntry* begin, SortEntry* end) noexcept

cdef struct SortOptions:
    bint descending
    bint as_text                # ALPHA
    bint no_sort                # BY a pattern without `*`: do not sort
    Key by_pattern              # the BY pattern; if `bytes` is null, sort by the elements themselves
    Key target                  # the STORE key; if its bytes are null, the result is sent as the reply
    int64_t offset
    int64_t limit               # negative if there is no limit
    Vec[Key] get_patterns


cdef bint parse_sort_options(Call* c, bint stores, SortOptions* o) noexcept nogil:
    cdef uint32_t i = 2, left
    cdef Key word
    o.limit = -1
    while i < c.count:
        word = c.arguments[i]
        left = c.count - i - 1
        if is_keyword(word, b"asc"):
            o.descending = False
        elif is_keyword(word, b"desc"):
            o.descending = True
        elif is_keyword(word, b"alpha"):
            o.as_text = True
        elif is_keyword(word, b"limit") and left >= 2:
            if (
                not parse_integer_or_reply(c, c.arguments[i + 1], &o.offset)
                or not parse_integer_or_reply(c, c.arguments[i + 2], &o.limit)
            ):
                return False
            i += 2
        elif stores and is_keyword(word, b"store") and left:
            i += 1
            o.target = c.arguments[i]
        elif is_keyword(word, b"by") and left:
            i += 1
            o.by_pattern = c.arguments[i]
            o.no_sort = o.no_sort or memchr(o.by_pattern.bytes, c"*", o.by_pattern.size) == NULL
        elif is_keyword(word, b"get") and left:
            i += 1
            if not o.get_patterns.push(c.arguments[i]):
                c.out_of_memory = c.store_full = True
                return False
        else:
            reply_syntax_error(c)
            return False
        i += 1
    return True


# ----------------------------------------------------------------------------------------------------------- patterns

cdef bint split_field(Key* key, Key* field) noexcept nogil:
    """Split `->field` off the part after the star."""
    cdef uint32_t i
    for i in range(2, key.size):
        if key.bytes[i - 2] == c"-" and key.bytes[i - 1] == c">":
            field.bytes = key.bytes + i
            field.size = key.size - i
            key.size = i - 2
            return True
    return False


cdef Key find_string_or_field(Call* c, const Item* item, bint in_hash, Key field) noexcept nogil:
    cdef Element element
    cdef Key none
    none.bytes = NULL
    none.size = 0
    if item == NULL or item.type != (TYPE_HASH if in_hash else TYPE_STRING):
        return none
    if not in_hash:
        return value_bytes(c.base, item)
    return element.value if peek_field(c, item, field, &element) else none


cdef const Item* read_without_removal(Call* c, Key key) noexcept nogil:
    """Read a key, but do not remove it if it has expired.

    A pattern can name any number of keys, so removing the expired ones could exceed the size limit of a log entry.
    """
    if is_claimed(c.base, c.root, c.database, key):
        return read_key(c, key)
    cdef const Item* item = key_find(c.base, c.root, c.database, key)
    if item != NULL and has_expired(c, expiry_of(item)):
        return NULL
    if item != NULL and item.type == TYPE_HASH and has_only_expired_fields(c.base, c.root, c.database, item, c.now_ms):
        return item
    return read_key(c, key)


cdef Key lookup_by_pattern(Call* c, Key pattern, Key element) noexcept nogil:
    """The value that a pattern selects for `element`. Its bytes are null if there is none."""
    cdef Vec[char] name
    cdef const char* star
    cdef Key before = pattern, behind, field = Key(b"", 0), key
    cdef bint in_hash
    if pattern.size == 1 and pattern.bytes[0] == c"#":
        return element
    star = <const char*>memchr(pattern.bytes, c"*", pattern.size)
    if star == NULL:
        return find_string_or_field(c, NULL, False, field)
    before.size = <uint32_t>(star - pattern.bytes)
    behind.bytes = star + 1
    behind.size = pattern.size - before.size - 1
    in_hash = split_field(&behind, &field)
    memset(&name, 0, sizeof(name))
    if not name.reserve(<size_t>before.size + element.size + behind.size + 1):
        c.out_of_memory = True
        return find_string_or_field(c, NULL, False, field)
    name.put(before.bytes, before.size)
    name.put(element.bytes, element.size)
    name.put(behind.bytes, behind.size)
    c.out_of_memory = c.out_of_memory or name.failed
    key = find_string_or_field(c, read_without_removal(c, Key(name.data, <uint32_t>name.size)), in_hash, field)
    name.release()
    return key


# ------------------------------------------------------------------------------------------------------------ sorting

cdef bint numeric_less(SortEntry a, SortEntry b) noexcept nogil:
    return a.number < b.number or (a.number == b.number and key_compare(a.element, b.element) < 0)


cdef bint alpha_less(SortEntry a, SortEntry b) noexcept nogil:
    cdef int order
    if a.weight.bytes == NULL or b.weight.bytes == NULL:
        order = <int>(a.weight.bytes != NULL) - <int>(b.weight.bytes != NULL)
    else:
        order = key_compare(a.weight, b.weight)
    return order < 0 or (order == 0 and key_compare(a.element, b.element) < 0)


cdef bint collect_sort_entries(Call* c, const Item* item, Vec[SortEntry]* all) noexcept nogil:
    cdef Element element
    cdef SortEntry one
    cdef ElementWalk w
    memset(&one, 0, sizeof(one))
    if item == NULL:
        return True
    walk_first(&w, c.base, item)
    while walk_element(&w, &element):
        if item.type == TYPE_LIST:
            one.element = element.value
        else:
            one.element = member_of(&element) if item.type == TYPE_SORTED_SET else element.key
        if not all.push(one):
            return False
        walk_next(&w)
    return True


cdef bint look_up_weights(Call* c, const SortOptions* o, Vec[SortEntry]* all) noexcept nogil:
    """Look up each element's weight. If a weight must be a number and is not, reply with an error and return False."""
    cdef SortEntry* one
    cdef uint64_t i
    for i in range(all.size):
        one = &all.data[i]
        one.weight = lookup_by_pattern(c, o.by_pattern, one.element) if o.by_pattern.bytes != NULL else one.element
        if not o.as_text and one.weight.size and not parse_float(one.weight, &one.number):
            reply_error(c, b"ERR One or more scores can't be converted into double")
            return False
    return True


cdef bint sort_elements(Call* c, const Item* item, SortOptions* o, Vec[SortEntry]* all) noexcept nogil:
    if o.no_sort and o.target.bytes != NULL and item != NULL and item.type == TYPE_SET:
        o.no_sort = False       # a stored result needs a defined order
        o.as_text = True
        o.by_pattern.bytes = NULL
    if not o.no_sort:
        if not look_up_weights(c, o, all):
            return False
        sort(all.data, all.data + all.size, alpha_less if o.as_text else numeric_less)
    if o.descending:
        reverse(all.data, all.data + all.size)
    return True


# ------------------------------------------------------------------------------------------------------------ results

cdef inline uint64_t limit_start(const SortOptions* o, uint64_t all) noexcept nogil:
    return min(<uint64_t>max(o.offset, <int64_t>0), all)


cdef inline uint64_t limit_count(const SortOptions* o, uint64_t all) noexcept nogil:
    cdef uint64_t count = all - limit_start(o, all)
    return count if o.limit < 0 else min(count, <uint64_t>o.limit)


cdef bint collect_sort_results(Call* c, const SortOptions* o, const Vec[SortEntry]* all, Vec[Key]* results) noexcept nogil:
    cdef uint64_t begin = limit_start(o, all.size), i, k
    for i in range(begin, begin + limit_count(o, all.size)):
        if o.get_patterns.size == 0 and not results.push(all.data[i].element):
            return False
        for k in range(o.get_patterns.size):
            if not results.push(lookup_by_pattern(c, o.get_patterns.data[k], all.data[i].element)):
                return False
    return True


cdef void reply_or_store_results(Call* c, const SortOptions* o, Vec[Key]* results) noexcept nogil:
    cdef uint64_t i
    if o.target.bytes != NULL:
        for i in range(results.size):
            if results.data[i].bytes == NULL:
                results.data[i] = Key(b"", 0)
        if not c.store_full:
            store_list(c, o.target, results)
        return
    reply_array(c, results.size)
    for i in range(results.size):
        if results.data[i].bytes == NULL:
            reply_nil(c)
        else:
            reply_bulk(c, results.data[i])


cdef void run_sort(Call* c, bint stores) noexcept nogil:
    cdef Vec[SortEntry] all
    cdef Vec[Key] results
    cdef SortOptions o
    cdef Item* item
    memset(&all, 0, sizeof(all))
    memset(&results, 0, sizeof(results))
    memset(&o, 0, sizeof(o))
    if parse_sort_options(c, stores, &o):
        item = read_key(c, c.arguments[1])
        if item != NULL and item.type != TYPE_LIST and item.type != TYPE_SET and item.type != TYPE_SORTED_SET:
            reply_wrong_type(c)
        elif not collect_sort_entries(c, item, &all):
            c.out_of_memory = c.store_full = True
        elif check_reply_capacity(c, limit_count(&o, all.size) * o.get_patterns.size) and sort_elements(c, item, &o, &all):
            if collect_sort_results(c, &o, &all, &results):
                reply_or_store_results(c, &o, &results)
            else:
                c.out_of_memory = c.store_full = True
    results.release()
    all.release()
    o.get_patterns.release()


cdef void sort_(Call* c) noexcept nogil:
    run_sort(c, True)


cdef void sort_ro(Call* c) noexcept nogil:
    run_sort(c, False)


declare(b"sort", sort_, -2, FLAG_WRITE | FLAG_DENY_OOM | FLAG_COMPOUND | FLAG_MOVABLE_KEYS, 1, 1, 1, GROUP_GENERIC, b"1.0.0",
        b"Returns or stores the elements of a list, a set or a sorted set in order.")
declare(b"sort_ro", sort_ro, -2, FLAG_READ | FLAG_MOVABLE_KEYS, 1, 1, 1, GROUP_GENERIC, b"7.0.0",
        b"Returns the elements of a list, a set or a sorted set in order.")
