# Finds the group that owns a key, for compiled reads. Other calls use the same rule in `tenure._api.groups`. Thread-safe.

from tenure._store.tree.compiled cimport Key


cdef size_t group_for_key(Key key, size_t groups) noexcept nogil
