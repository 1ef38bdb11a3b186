# The prefixes that Django's caches have announced for their keys.
#
#     state      of the group's own database, one key for each prefix: a zero byte and "prefix:", the number of the cache's
#                database as one byte, then the prefix. The value is empty.
#
# Once a database has a prefix, its mark (memory_settings.pxd) covers only the strings named PREFIX:VERSION:KEY for one of its
# prefixes, and the cache entries that begin with "tenure:". These are a subset of what `is_cache_entry` accepts, so the
# memory that each database counts for its cache entries is an upper bound for them. Leaders of release c2fd04af ignore the
# prefixes.

from libc.stdint cimport uint32_t

from tenure._store.tree.compiled cimport Key

cdef enum:
    MAX_CACHE_PREFIXES = 256    # for each database
    MAX_CACHE_PREFIX_BYTES = 500

cdef enum Announcement:
    PREFIX_STORED = 0
    PREFIX_LIST_FULL = 1        # every prefix of the database still has keys
    PREFIX_WRITE_FAILED = 2

# Adds a prefix of at most MAX_CACHE_PREFIX_BYTES through effects (effects.pxd). If the database's list is full, the prefix
# replaces one that no key has. A cache repeats its announcement, so it gets its prefix back if it is still running.
cdef Announcement announce_cache_prefix(Head* h, uint32_t database, Key prefix) noexcept nogil
