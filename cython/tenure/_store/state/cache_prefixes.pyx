"""Stores the prefixes that caches announce, and finds the keys that they cover. See `cache_prefixes.pxd`."""

from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from tenure._store.tree.compiled cimport (
    BY_KEY, INTERNAL_DATABASE, IS_RESERVED, Cursor, Item, Key, Root, cursor_item, cursor_next, cursor_seek, cursor_select,
    item_key, item_total_bytes, key_class, tree_count, tree_find, tree_rank,
)

cdef enum:
    PREFIX_RECORD_HEAD_BYTES = 9    # the part of a record's key that precedes the prefix
    PREFIX_BUFFER_BYTES = PREFIX_RECORD_HEAD_BYTES + MAX_CACHE_PREFIX_BYTES
    LOOKALIKE_SAMPLES = 256

cdef struct RankRange:
    uint64_t first
    uint64_t count

cdef struct PrefixWalk:
    Cursor cursor
    uint32_t database
    Key prefix                  # the current one


cdef Key prefix_record_key(char* buffer, uint32_t database, Key prefix) noexcept nogil:
    """`buffer` must have PREFIX_BUFFER_BYTES."""
    memcpy(buffer, b"\0prefix:", PREFIX_RECORD_HEAD_BYTES - 1)
    buffer[PREFIX_RECORD_HEAD_BYTES - 1] = <char>database
    memcpy(buffer + PREFIX_RECORD_HEAD_BYTES, prefix.bytes, prefix.size)
    return Key(buffer, PREFIX_RECORD_HEAD_BYTES + prefix.size)


cdef bint read_walked_prefix(PrefixWalk* walk) noexcept nogil:
    cdef char buffer[PREFIX_RECORD_HEAD_BYTES]
    cdef Key head = prefix_record_key(buffer, walk.database, Key(b"", 0)), key
    if cursor_item(&walk.cursor) == NULL:
        return False
    key = item_key(cursor_item(&walk.cursor), BY_KEY)
    if not head.size <= key.size <= PREFIX_BUFFER_BYTES or memcmp(key.bytes, head.bytes, head.size) != 0:
        return False
    walk.prefix = Key(key.bytes + head.size, key.size - head.size)
    return True


cdef bint first_prefix(PrefixWalk* walk, const char* base, const Root* root, uint32_t database) noexcept nogil:
    """Begin a walk over the prefixes of a database. Like `next_prefix`, returns False if there is none."""
    cdef char buffer[PREFIX_RECORD_HEAD_BYTES]
    cdef Key head = prefix_record_key(buffer, database, Key(b"", 0))
    walk.database = database
    cursor_seek(&walk.cursor, base, root.databases[<int>INTERNAL_DATABASE].keys, head)
    return read_walked_prefix(walk)


cdef bint next_prefix(PrefixWalk* walk) noexcept nogil:
    cursor_next(&walk.cursor)
    return read_walked_prefix(walk)


cdef RankRange ranks_under_prefix(const char* base, const Root* root, uint32_t database, Key prefix) noexcept nogil:
    """Return the keys in which the prefix and a colon precede the first character of an integer."""
    cdef char bound[PREFIX_BUFFER_BYTES]
    cdef uint32_t tree = root.databases[database].keys
    cdef uint64_t first
    memcpy(bound, prefix.bytes, prefix.size)
    memcpy(bound + prefix.size, b":-", 2)
    first = tree_rank(base, tree, Key(<char*>bound, prefix.size + 2))
    bound[prefix.size + 1] = c"9" + 1
    return RankRange(first, tree_rank(base, tree, Key(<char*>bound, prefix.size + 2)) - first)


cdef bint has_keys_under_prefixes(const char* base, const Root* root, uint32_t database) noexcept nogil:
    cdef PrefixWalk walk
    cdef bint is_found = first_prefix(&walk, base, root, database)
    while is_found and ranks_under_prefix(base, root, database, walk.prefix).count == 0:
        is_found = next_prefix(&walk)
    return is_found


cdef bint is_announced_entry(
        const char* base, const Root* root, uint32_t database, const Item* item, Key* recent) noexcept nogil:
    """Whether a cache entry (cache_entries.pxd) belongs to a cache of this database.

    `recent` remembers the prefix that matched last, which spares most neighbours the lookup. Its `bytes` begin as null.
    """
    cdef char buffer[PREFIX_BUFFER_BYTES]
    cdef Key key = item_key(item, BY_KEY), prefix = key
    if key_class(item) & IS_RESERVED:
        return True
    prefix.size = find_cache_version(key, 0)
    while prefix.size < key.size and prefix.size <= MAX_CACHE_PREFIX_BYTES:
        if recent.bytes != NULL and recent.size == prefix.size and memcmp(recent.bytes, prefix.bytes, prefix.size) == 0:
            return True
        if tree_find(base, root.databases[<int>INTERNAL_DATABASE].keys, prefix_record_key(buffer, database, prefix)) != NULL:
            recent[0] = prefix
            return True
        prefix.size = find_cache_version(key, prefix.size + 1)
    return False


cdef double estimate_lookalike_bytes(const char* base, const Root* root, uint32_t database, uint32_t required) noexcept nogil:
    """Estimate the memory of the keys that are only named like cache entries, and have the `required` bits of `key_class`.

    The result is exact if there are none, or if the database is small.
    """
    cdef uint32_t tree = root.databases[database].keys
    cdef uint64_t count = tree_count(base, tree), samples = min(count, <uint64_t>LOOKALIKE_SAMPLES), i, bytes = 0
    cdef Key recent = Key(NULL, 0)
    cdef const Item* item
    cdef Cursor c
    for i in range(samples):
        cursor_select(&c, base, tree, (2 * i + 1) * count // (2 * samples))
        item = cursor_item(&c)
        if key_class(item) & required == required and is_cache_entry(item) and not is_announced_entry(
                base, root, database, item, &recent):
            bytes += item_total_bytes(base, item)
    return <double>bytes * count / samples if samples else 0


cdef Announcement announce_cache_prefix(Head* h, uint32_t database, Key prefix) noexcept nogil:
    cdef char buffer[PREFIX_BUFFER_BYTES]
    cdef char unused_buffer[PREFIX_BUFFER_BYTES]
    cdef const char* base = h.versions.base
    cdef Key key = prefix_record_key(buffer, database, prefix), unused = Key(NULL, 0)
    cdef PrefixWalk walk
    cdef uint32_t count = 0
    cdef bint has_next = first_prefix(&walk, base, &h.versions.head, database)
    if key_find(base, &h.versions.head, INTERNAL_DATABASE, key) != NULL:
        return PREFIX_STORED
    while has_next:
        count += 1
        if unused.bytes == NULL and ranks_under_prefix(base, &h.versions.head, database, walk.prefix).count == 0:
            unused = prefix_record_key(unused_buffer, database, walk.prefix)
        has_next = next_prefix(&walk)
    if count >= MAX_CACHE_PREFIXES:
        if unused.bytes == NULL:
            return PREFIX_LIST_FULL
        if not drop_key(h, INTERNAL_DATABASE, unused):
            return PREFIX_WRITE_FAILED
    return PREFIX_STORED if put_string(h, INTERNAL_DATABASE, key, NEVER, Key(b"", 0)) else PREFIX_WRITE_FAILED
