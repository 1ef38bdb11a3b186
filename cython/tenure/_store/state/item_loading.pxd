# The state of a collection that is being loaded from a dump.

from libc.stdint cimport uint32_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport CollectionTrees, Key

cdef struct CollectionBuilder:
    # A collection that is being loaded, and has no key yet. Its elements are in `scratch` until `trees` has a root.
    uint32_t type
    Vec[char] packed
    Key last_key                # the key of the last element in `scratch`, which does not move while it is filled
    CollectionTrees trees
