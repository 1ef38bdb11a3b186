# An *ephemeral key* is a string of database 0 that belongs to a lock (`_store/locks.pxd`). The lock's name is a zero byte,
# "key:" and the key. See docs/internals/design/0028-fenced-commits-and-ephemeral-keys.md.
#
# The key is *bound* to its lock while the two have the same expiry. A renewal moves both. Any other write that changes the
# key's expiry, or removes the key, ends the bond, and the lock's requests then leave that key alone.
#
#     state      of the group's own database: key "edit" and the key; its value: the version u64 that last changed the bound
#                key. It exists only if that was not the acquisition, and it ends with the lock.
#
# The functions that take a `Root` are thread-safe, if the caller keeps that state from being freed.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Item, Key, Root

# Returns the ephemeral key that the lock with this key in the group's own database is for; `bytes` is null for other locks.
cdef Key ephemeral_key_of(Key lock_key) noexcept nogil
# Whether `key` is bound to `lock`, which must be its lock.
cdef bint is_bound_to(const char* base, const Root* root, Key key, const Item* lock) noexcept nogil
# Returns the version that last changed `item`. A renewal of an ephemeral key does not count as a change.
cdef uint64_t last_change_version(const char* base, const Root* root, uint32_t database, const Item* item) noexcept nogil
# Sets the expiry of a bound key. Call it before the lock is renewed, in the same atomic write.
cdef bint renew_bound_key(Head* h, Key key, int64_t expiry_ms) noexcept nogil
# Removes the key's edit record, if any. Call it if the lock is freed, or is renewed without its key.
cdef bint drop_edit_record(Head* h, Key key) noexcept nogil
