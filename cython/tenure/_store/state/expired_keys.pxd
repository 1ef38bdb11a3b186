# Counts the keys that have expired and are not removed yet. Thread-safe.
#
# The caller must keep the state from being freed, by a pin or a hold (`tree/versions.pxd`). A database's *expiry tree* has
# the keys with a TTL, ordered by expiry.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Item, Key, Root


cdef inline bint is_expired(const Item* item, int64_t time_ms) noexcept nogil:
    return 0 < expiry_of(item) <= time_ms


# How many keys have expired by `time_ms`. They are the first ones in the expiry tree.
cdef uint64_t expired_count(const char* base, const Root* root, uint32_t keyspace, int64_t time_ms) noexcept nogil
# The number of keys with first <= key < end (null: no upper bound), including expired ones.
cdef uint64_t count_stored_keys(const char* base, const Root* root, uint32_t database, Key first, const Key* end) noexcept nogil
# Like `count_stored_keys`, but without the keys that have expired by `root.time_ms`. Visits the range or the expired keys,
# whichever are fewer.
cdef uint64_t count_live_keys(const char* base, const Root* root, uint32_t database, Key first, const Key* end) noexcept nogil
