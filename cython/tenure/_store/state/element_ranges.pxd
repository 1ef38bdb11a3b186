"""Cuts a range of elements out of a collection's trees, much faster than one at a time. Only the writer."""

from libc.stdint cimport uint64_t

from tenure._store.tree.node cimport Trees
from tenure._store.tree.versions cimport Versions

# The range must exist and not be empty. False: memory ran out. The caller stores `trees` all the same, and rolls back.
cdef bint cut_range(Versions* v, Trees* trees, uint64_t first, uint64_t count) noexcept nogil
