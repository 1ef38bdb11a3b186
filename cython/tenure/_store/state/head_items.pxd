# Looks up keys and their expiries.

from libc.stdint cimport int64_t, uint32_t

from tenure._store.tree.compiled cimport Item, Key, Root

cdef inline int64_t expiry_of(const Item* item) noexcept nogil:
    """A key's expiry in milliseconds; NEVER if it has none."""
    return read_item_expiry(item)

cdef int64_t read_item_expiry(const Item* item) noexcept nogil
cdef Item* key_find(const char* base, const Root* root, uint32_t database, Key key) noexcept nogil
