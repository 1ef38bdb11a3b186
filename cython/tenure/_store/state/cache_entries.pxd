# Recognizes cache entries, which are the only keys that a cache's mark makes evictable (memory_settings.pxd). Thread-safe.
#
# A cache entry is a string whose key has one of two forms. `_api/eviction_marks.py` has the same rule.
#
#     tenure:cached:...       the keys of `store.cached`, and the claims and stale copies of Django's cache
#     PREFIX:VERSION:KEY      Django's cache; the version is an integer, and the other parts can be anything

from libc.stdint cimport uint32_t
from libc.string cimport memchr, memcmp, strlen

from tenure._store.tree.compiled cimport BY_KEY, Item, Key, item_key


cdef inline bint contains_cache_version(Key key) noexcept nogil:
    """Whether `key` contains an integer between two colons."""
    cdef const char* end = key.bytes + key.size
    cdef const char* at = <const char*>memchr(key.bytes, c':', key.size)
    cdef const char* digits
    while at != NULL:
        at += 1
        at += at < end and at[0] == c'-'
        digits = at
        while at < end and c'0' <= at[0] <= c'9':
            at += 1
        if digits < at < end and at[0] == c':':
            return True
        at = <const char*>memchr(at, c':', end - at)
    return False


cdef inline bint is_cache_entry(const Item* item) noexcept nogil:
    """`item` must be a key of a database."""
    cdef Key key = item_key(item, BY_KEY)
    cdef uint32_t size = <uint32_t>strlen(b"tenure:cached:")
    return item.type == TYPE_STRING and (
        (key.size >= size and memcmp(key.bytes, b"tenure:cached:", size) == 0) or contains_cache_version(key))
