"""Iteration over keys or elements: KEYS, RANDOMKEY and the SCAN family.

Keys are ordered here, so a pattern with a literal prefix visits only the keys with that prefix. A collection is scanned
in member order, so a sorted set's member whose score changes meanwhile is not missed.
"""

from libc.stdint cimport UINT64_MAX, int64_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.string cimport memcmp, memset

from tenure._core.vec cimport Vec
from tenure._redis.compiled cimport (
    FLAG_DANGEROUS, FLAG_READ, GROUP_GENERIC, GROUP_HASH, GROUP_SET, GROUP_SORTED_SET, Call, check_unclaimed_range,
    confirm_time, declare, find_typed, format_redis_float, has_expired, is_keyword, parse_integer_or_reply, parse_unsigned,
    pattern_error, pattern_matches, pattern_prefix, random_below, reply_array, reply_bulk, reply_error, reply_nil,
    reply_syntax_error, type_name,
)
from tenure._redis.encodings.compiled cimport make_scan_cursor, member_of, scan_seek, score_of
from tenure._store.state.compiled cimport (
    NEVER, TYPE_HASH, TYPE_SET, TYPE_SORTED_SET, Element, ElementWalk, Type, elements_tree, expired_count, expiry_of,
    field_expiries_find, field_expiry, is_expired, sort_prefix_bytes, value_bytes, walk_element, walk_first, walk_next,
)
from tenure._store.tree.compiled cimport (
    BY_FULL_KEY, BY_KEY, BY_SORT_PREFIX, Cursor, Item, Key, cursor_first, cursor_item, cursor_next, cursor_select, item_key,
    tree_count, tree_select,
)

cdef enum:
    MAX_RANDOM_KEY_ATTEMPTS = 100

cdef struct Scan:
    uint64_t cursor             # 0 at the start and at the end of a scan
    uint64_t count              # COUNT: how many keys to examine, including expired ones
    Key pattern
    bint matches_all            # the pattern is absent or `*`
    Key prefix                  # the common prefix of all matches
    Key type                    # TYPE; `bytes` is null for any type
    bint no_values
    const Item* field_expiries  # the TTLs of a hash's fields; null if no element has a TTL


cdef bint set_scan_pattern(Call* c, Scan* s, Key pattern) noexcept nogil:
    cdef const char* refusal = pattern_error(pattern)
    if refusal != NULL:
        reply_error(c, refusal)
        return False
    s.pattern = pattern
    s.matches_all = pattern.size == 1 and pattern.bytes[0] == c"*"
    s.prefix = pattern_prefix(pattern)
    return True


cdef inline void begin_scan(Scan* s) noexcept nogil:
    memset(s, 0, sizeof(Scan))
    s.prefix.bytes = b""        # memcmp must not get NULL, even with a size of 0


cdef inline bint has_prefix(const Scan* s, Key key) noexcept nogil:
    return key.size >= s.prefix.size and memcmp(key.bytes, s.prefix.bytes, s.prefix.size) == 0


cdef inline bint matches_scan(const Scan* s, Key key) noexcept nogil:
    return s.matches_all or pattern_matches(s.pattern, key)


# --------------------------------------------------------------------------------------------------------------- keys

cdef inline uint32_t database_key_tree(const Call* c) noexcept nogil:
    return c.root.databases[c.database].keys


cdef bint scan_keys(Call* c, Scan* s, Vec[Key]* found) noexcept nogil:
    """Collect one page of matching keys. Returns False if the call became `undecided`, `store_full` or `out_of_memory`."""
    cdef Cursor cursor
    cdef Item* item
    cdef Key key
    if not check_unclaimed_range(c, Key(b"", 0), Key(NULL, 0)):
        return False
    scan_seek(&cursor, c.base, database_key_tree(c), BY_KEY, s.cursor, s.prefix)
    s.cursor = 0
    while cursor.depth:
        item = cursor_item(&cursor)
        key = item_key(item, BY_KEY)
        if not has_prefix(s, key):
            break
        if s.count == 0:
            s.cursor = make_scan_cursor(c.base, database_key_tree(c), key)
            break
        s.count -= 1
        if matches_scan(s, key) and (s.type.bytes == NULL or is_keyword(s.type, type_name(item.type))):
            c.out_of_memory = not has_expired(c, expiry_of(item)) and not found.push(key)
            if c.out_of_memory or c.undecided or c.store_full:
                return False
        cursor_next(&cursor)
    return True


cdef void reply_keys(Call* c, const Vec[Key]* found) noexcept nogil:
    cdef uint64_t i
    reply_array(c, found.size)
    for i in range(found.size):
        reply_bulk(c, found.data[i])


cdef void keys(Call* c) noexcept nogil:
    cdef Vec[Key] found
    cdef Scan s
    memset(&found, 0, sizeof(found))
    begin_scan(&s)
    s.count = UINT64_MAX
    if set_scan_pattern(c, &s, c.arguments[1]) and scan_keys(c, &s, &found):
        reply_keys(c, &found)
    found.release()


cdef const Item* select_live_key(Call* c, uint64_t count) noexcept nogil:
    """Pick a live key from a database in which nearly all `count` keys have expired. Returns null if all have."""
    cdef uint32_t ends = c.root.databases[c.database].expiries
    cdef uint64_t expired = expired_count(c.base, c.root, c.database, c.now_ms), with_ttl = tree_count(c.base, ends)
    cdef Cursor cursor
    if expired < with_ttl:
        return tree_select(c.base, ends, expired + random_below(with_ttl - expired))
    if expired == count:
        if expired != expired_count(c.base, c.root, c.database, <int64_t>c.root.time_ms):
            confirm_time(c)
        return NULL
    cursor_select(&cursor, c.base, database_key_tree(c), random_below(count))  # no tree lists the keys without a TTL
    while expiry_of(cursor_item(&cursor)) != NEVER:
        cursor_next(&cursor)
        if cursor.depth == 0:
            cursor_first(&cursor, c.base, database_key_tree(c))
    return cursor_item(&cursor)


cdef const Item* random_live_key(Call* c) noexcept nogil:
    cdef uint64_t count = tree_count(c.base, database_key_tree(c))
    cdef const Item* item
    cdef int _attempt
    for _attempt in range(<int>MAX_RANDOM_KEY_ATTEMPTS if count else 0):
        item = tree_select(c.base, database_key_tree(c), random_below(count))
        if not is_expired(item, c.now_ms):
            return item
    return select_live_key(c, count)


cdef void randomkey(Call* c) noexcept nogil:
    check_unclaimed_range(c, Key(b"", 0), Key(NULL, 0))
    cdef const Item* item = random_live_key(c)
    if item == NULL:
        reply_nil(c)
    else:
        reply_bulk(c, item_key(item, BY_KEY))


# ---------------------------------------------------------------------------------------------------------- arguments

cdef bint parse_scan_cursor(Call* c, Key argument, uint64_t* cursor) noexcept nogil:
    if parse_unsigned(argument, cursor):
        return True
    reply_error(c, b"ERR invalid cursor")
    return False


cdef bint parse_scan_options(Call* c, uint32_t i, bint keys, Scan* s) noexcept nogil:
    cdef int64_t count = 10
    s.matches_all = True
    while i < c.count:
        if is_keyword(c.arguments[i], b"novalues"):
            if c.command.group != GROUP_HASH:
                reply_error(c, b"ERR NOVALUES option can only be used in HSCAN")
                return False
            s.no_values = True
            i += 1
            continue
        if i + 1 == c.count:
            reply_syntax_error(c)
            return False
        if is_keyword(c.arguments[i], b"count"):
            if not parse_integer_or_reply(c, c.arguments[i + 1], &count):
                return False
            if count < 1:
                reply_syntax_error(c)
                return False
        elif is_keyword(c.arguments[i], b"match"):
            if not set_scan_pattern(c, s, c.arguments[i + 1]):
                return False
        elif keys and is_keyword(c.arguments[i], b"type"):
            s.type = c.arguments[i + 1]
        else:
            reply_syntax_error(c)
            return False
        i += 2
    s.count = <uint64_t>count
    return True


cdef void reply_cursor(Call* c, uint64_t cursor) noexcept nogil:
    cdef char text[24]
    cdef Key encoded
    encoded.bytes = text
    encoded.size = <uint32_t>snprintf(text, sizeof(text), b"%llu", <unsigned long long>cursor)
    reply_array(c, 2)
    reply_bulk(c, encoded)


cdef void scan(Call* c) noexcept nogil:
    cdef Vec[Key] found
    cdef Scan s
    memset(&found, 0, sizeof(found))
    begin_scan(&s)
    if not parse_scan_cursor(c, c.arguments[1], &s.cursor) or not parse_scan_options(c, 2, True, &s):
        return
    if scan_keys(c, &s, &found):
        reply_cursor(c, s.cursor)
        reply_keys(c, &found)
    found.release()


# ----------------------------------------------------------------------------------------------------------- elements

cdef inline Key element_name(const Item* item, const Element* element) noexcept nogil:
    return member_of(element) if item.type == TYPE_SORTED_SET else element.key


cdef inline bint is_live_match(Call* c, const Scan* s, Key name) noexcept nogil:
    return (
        matches_scan(s, name)
        and (s.field_expiries == NULL or not has_expired(c, field_expiry(c.base, s.field_expiries, name))))


cdef bint scan_packed(Call* c, const Item* item, Scan* s, Vec[Element]* found) noexcept nogil:
    """Scan a packed collection. As in Redis, one call returns all of its matches."""
    cdef Element element
    cdef ElementWalk w
    s.cursor = 0
    walk_first(&w, c.base, item)
    while walk_element(&w, &element):
        if is_live_match(c, s, element_name(item, &element)) and not found.push(element):
            return False
        walk_next(&w)
    return True


cdef bint scan_tree(Call* c, const Item* item, Scan* s, Vec[Element]* found) noexcept nogil:
    cdef uint32_t root = elements_tree(item), shape = BY_KEY if sort_prefix_bytes(item.type) else BY_FULL_KEY
    cdef Element element
    cdef Cursor cursor
    cdef Item* one
    cdef Key key
    scan_seek(&cursor, c.base, root, shape, s.cursor, s.prefix)
    s.cursor = 0
    while cursor.depth:
        one = cursor_item(&cursor)
        key = item_key(one, shape)
        if not has_prefix(s, key):
            break
        if s.count == 0:
            s.cursor = make_scan_cursor(c.base, root, key)
            break
        s.count -= 1
        element.key = item_key(one, BY_SORT_PREFIX)
        element.value = value_bytes(c.base, one)
        if is_live_match(c, s, key) and not found.push(element):
            return False
        cursor_next(&cursor)
    return True


cdef void reply_elements(Call* c, const Item* item, const Vec[Element]* found, bint no_values) noexcept nogil:
    cdef char text[64]
    cdef Key score
    cdef uint64_t i
    score.bytes = text
    reply_array(c, found.size if item == NULL or item.type == TYPE_SET or no_values else 2 * found.size)
    for i in range(found.size):
        reply_bulk(c, element_name(item, &found.data[i]))
        if item.type == TYPE_HASH and not no_values:
            reply_bulk(c, found.data[i].value)
        elif item.type == TYPE_SORTED_SET:
            score.size = format_redis_float(score_of(&found.data[i]), text)
            reply_bulk(c, score)


cdef void scan_elements(Call* c, Type type) noexcept nogil:
    cdef Vec[Element] found
    cdef bint refused
    cdef Item* item
    cdef Scan s
    memset(&found, 0, sizeof(found))
    begin_scan(&s)
    if not parse_scan_cursor(c, c.arguments[2], &s.cursor):
        return
    item = find_typed(c, c.arguments[1], type, &refused)
    if refused or (item != NULL and not parse_scan_options(c, 3, False, &s)):
        return
    s.field_expiries = field_expiries_find(c.base, c.root, c.database, c.arguments[1])
    if item == NULL:
        s.cursor = 0
    elif not (scan_tree(c, item, &s, &found) if elements_tree(item) else scan_packed(c, item, &s, &found)):
        c.out_of_memory = True
    reply_cursor(c, s.cursor)
    reply_elements(c, item, &found, s.no_values)
    found.release()


cdef void hscan(Call* c) noexcept nogil:
    scan_elements(c, TYPE_HASH)


cdef void sscan(Call* c) noexcept nogil:
    scan_elements(c, TYPE_SET)


cdef void zscan(Call* c) noexcept nogil:
    scan_elements(c, TYPE_SORTED_SET)


declare(b"hscan", hscan, -3, FLAG_READ, 1, 1, 1, GROUP_HASH, b"2.8.0", b"Iterates over the fields of a hash.")
declare(b"keys", keys, 2, FLAG_READ | FLAG_DANGEROUS, 0, 0, 0, GROUP_GENERIC, b"1.0.0",
        b"Returns all keys that match a pattern.")
declare(b"randomkey", randomkey, 1, FLAG_READ, 0, 0, 0, GROUP_GENERIC, b"1.0.0", b"Returns a key at random.")
declare(b"scan", scan, -2, FLAG_READ, 0, 0, 0, GROUP_GENERIC, b"2.8.0", b"Iterates over the keys of the database.")
declare(b"sscan", sscan, -3, FLAG_READ, 1, 1, 1, GROUP_SET, b"2.8.0", b"Iterates over the members of a set.")
declare(b"zscan", zscan, -3, FLAG_READ, 1, 1, 1, GROUP_SORTED_SET, b"2.8.0",
        b"Iterates over the members of a sorted set.")
