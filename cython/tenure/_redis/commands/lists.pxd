"""List operations that other command modules use."""

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._store.tree.node cimport Key

# Replaces the key with a list of these values, which may point into the key's old value. An empty list deletes the key.
# Replies with the list's length.
cdef void store_list(Call* c, Key key, Vec[Key]* values) noexcept nogil
# Pushes a value onto a key that holds a list or does not exist. Returns False if the store is full.
cdef bint push_one(Call* c, Key key, bint left, Key value) noexcept nogil
