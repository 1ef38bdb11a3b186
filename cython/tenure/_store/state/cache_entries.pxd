# Recognizes the keys that are named like cache entries. A cache's mark (memory_settings.pxd) makes no others evictable, and
# announced prefixes (cache_prefixes.pxd) narrow them further. Thread-safe.
#
# A cache entry is a string whose key has one of two forms:
#
#     tenure:cached:...       the keys of `store.cached`, and the claims and stale copies of Django's cache
#     PREFIX:VERSION:KEY      Django's cache; the version is an integer, and the other parts can be anything

from libc.stdint cimport uint32_t
from libc.string cimport memchr, memcmp, strlen

from tenure._store.tree.compiled cimport BY_KEY, Item, Key, item_key


cdef inline uint32_t find_cache_version(Key key, uint32_t start) noexcept nogil:
    """Return the offset of the first colon from `start` that an integer and another colon follow, or else the key's size."""
    cdef const char* end = key.bytes + key.size
    cdef const char* at = <const char*>memchr(key.bytes + start, c':', key.size - start)
    cdef const char* colon
    cdef const char* digits
    while at != NULL:
        colon = at
        at += 1
        at += at < end and at[0] == c'-'
        digits = at
        while at < end and c'0' <= at[0] <= c'9':
            at += 1
        if digits < at < end and at[0] == c':':
            return <uint32_t>(colon - key.bytes)
        at = <const char*>memchr(at, c':', end - at)
    return key.size


cdef inline bint is_cache_entry(const Item* item) noexcept nogil:
    """`item` must be a key of a database."""
    cdef Key key = item_key(item, BY_KEY)
    cdef uint32_t size = <uint32_t>strlen(b"tenure:cached:")
    return item.type == TYPE_STRING and (
        (key.size >= size and memcmp(key.bytes, b"tenure:cached:", size) == 0) or find_cache_version(key, 0) < key.size)
