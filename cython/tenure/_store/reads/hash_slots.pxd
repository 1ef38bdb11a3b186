# Which group owns a key, for compiled reads. `tenure._api.groups` has the same rule for all other calls. Any thread.

from tenure._store.tree.compiled cimport Key


cdef size_t owner_of(Key key, size_t groups) noexcept nogil
