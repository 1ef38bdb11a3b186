"""Cuts a range of elements out of a collection's trees, much faster than one at a time. Only the writer may call it."""

from libc.stdint cimport uint64_t

from tenure._store.tree.node cimport Trees
from tenure._store.tree.versions cimport Versions

# Removes `count` elements from the rank `first` on. The range must exist and not be empty. Returns False if memory ran out.
# Even then the caller must put `trees` back under the collection's key, and then roll the atomic write back.
cdef bint cut_range(Versions* v, Trees* trees, uint64_t first, uint64_t count) noexcept nogil
