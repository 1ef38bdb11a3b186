"""Issues scan cursors, caches recent ones, and searches for the key of an uncached cursor."""

from tenure._store.tree.compiled cimport (
    cursor_item, cursor_next, cursor_previous, cursor_seek, cursor_select, item_key, key_compare, tree_count, tree_rank,
)


cdef extern from "tenure/_redis/encodings/scan_cursors.hpp" namespace "tenure" nogil:
    enum: MAX_CACHED_KEY_BYTES
    void cursor_cache_put(uint64_t name, const char* bytes, uint32_t size) noexcept
    bint cursor_cache_get(uint64_t name, char* into, uint32_t* size) noexcept
    void cursor_cache_clear() noexcept


cdef extern from "tenure/_store/tree/digest.hpp" namespace "tenure" nogil:
    uint64_t digest_bytes(const char* bytes, size_t size, uint64_t seed) noexcept


cdef enum:
    RANK_BITS = 24
    SEARCH_RADIUS = 10_000      # how many keys are searched on each side of the rank


cdef inline uint64_t cursor_digest_bits(Key key) noexcept nogil:
    return (digest_bytes(key.bytes, key.size, 0) >> (RANK_BITS + 1) | 1) << RANK_BITS


cdef inline uint64_t cursor_rank_bits(uint64_t number) noexcept nogil:
    return number & ((1 << RANK_BITS) - 1)


cdef uint64_t make_scan_cursor(const char* base, uint32_t root, Key key) noexcept nogil:
    cdef uint64_t name = cursor_digest_bits(key) | cursor_rank_bits(tree_rank(base, root, key))
    cursor_cache_put(name, key.bytes, key.size)
    return name


cdef inline bint matches_digest(const Cursor* cursor, uint32_t shape, uint64_t digest) noexcept nogil:
    return cursor.depth != 0 and cursor_digest_bits(item_key(cursor_item(cursor), shape)) == digest


cdef bint search_near_rank(
        Cursor* cursor, const char* base, uint32_t root, uint32_t shape, uint64_t name, uint64_t rank) noexcept nogil:
    """Search outwards from a rank until the cursor's key is found."""
    cdef uint64_t digest = name - cursor_rank_bits(name)
    cdef Cursor behind
    cdef uint32_t _i
    cursor_select(cursor, base, root, rank)
    behind = cursor[0]
    for _i in range(<uint32_t>SEARCH_RADIUS):
        if matches_digest(cursor, shape, digest):
            return True
        if matches_digest(&behind, shape, digest):
            cursor[0] = behind
            return True
        if cursor.depth:
            cursor_previous(cursor)
        if behind.depth:
            cursor_next(&behind)
    return False


cdef bint find_cursor(Cursor* cursor, const char* base, uint32_t root, uint32_t shape, uint64_t name) noexcept nogil:
    cdef char bytes[MAX_CACHED_KEY_BYTES]
    cdef uint64_t rank = cursor_rank_bits(name), count = tree_count(base, root)
    cdef Key key
    if cursor_cache_get(name, bytes, &key.size):
        key.bytes = bytes
        cursor_seek(cursor, base, root, key)
        return True
    while count and rank < count + SEARCH_RADIUS:
        if search_near_rank(cursor, base, root, shape, name, min(rank, count - 1)):
            return True
        rank += 1 << RANK_BITS      # the cursor holds only the lowest bits of the rank
    return False


cdef void scan_seek(
        Cursor* cursor, const char* base, uint32_t root, uint32_t shape, uint64_t name, Key begin) noexcept nogil:
    if name == 0 or not find_cursor(cursor, base, root, shape, name) or (
            cursor.depth and key_compare(item_key(cursor_item(cursor), shape), begin) < 0):
        cursor_seek(cursor, base, root, begin)


def forget_cursors() -> None:
    """Empty the cursor cache, as if another member had issued every cursor so far."""
    cursor_cache_clear()
