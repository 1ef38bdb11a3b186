"""Counts expired and live keys by their ranks in a database's two trees: one ordered by key, one by expiry."""

from tenure._store.tree.compiled cimport (
    BY_KEY, SORT_PREFIX_BYTES, Cursor, byteswap64, cursor_first, cursor_item, cursor_next, cursor_seek, item_key,
    key_compare, tree_count, tree_rank,
)


cdef uint64_t expired_count(const char* base, const Root* root, uint32_t keyspace, int64_t time_ms) noexcept nogil:
    cdef uint64_t later = byteswap64(<uint64_t>time_ms + 1)
    return tree_rank(base, root.databases[keyspace].expiries, Key(<const char*>&later, SORT_PREFIX_BYTES))


cdef uint64_t count_stored_keys(
        const char* base, const Root* root, uint32_t database, Key first, const Key* end) noexcept nogil:
    cdef uint32_t tree = root.databases[database].keys
    cdef uint64_t behind = tree_rank(base, tree, end[0]) if end != NULL else tree_count(base, tree)
    return behind - min(tree_rank(base, tree, first), behind)


cdef uint64_t count_live_keys(const char* base, const Root* root, uint32_t database, Key first, const Key* end) noexcept nogil:
    cdef uint64_t stored = count_stored_keys(base, root, database, first, end), live = stored, _i
    cdef uint64_t expired = expired_count(base, root, database, <int64_t>root.time_ms)
    cdef Cursor c
    cdef Key key
    if expired == 0 or stored == tree_count(base, root.databases[database].keys):
        return stored - expired
    if stored <= expired:
        cursor_seek(&c, base, root.databases[database].keys, first)
        for _i in range(stored):
            live -= is_expired(cursor_item(&c), <int64_t>root.time_ms)
            cursor_next(&c)
        return live
    cursor_first(&c, base, root.databases[database].expiries)
    for _i in range(expired):
        key = item_key(cursor_item(&c), BY_KEY)
        live -= key_compare(key, first) >= 0 and (end == NULL or key_compare(key, end[0]) < 0)
        cursor_next(&c)
    return live
