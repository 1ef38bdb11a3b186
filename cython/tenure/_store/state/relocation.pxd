# Relocation: a walk over the head that copies every node, item and blob out of the draining slabs.
#
# *Draining* slabs are the sparse ones that compaction wants emptied (`compaction.pxd`). Only the store's writer relocates.
# Each member does so independently, and logs nothing. The copies are made just before the head is sealed. The originals are
# retired like anything else that this entry replaced, so readers, holds and rollbacks need no special handling.
#
# The invariants, in the terms of `tree/versions.pxd`, are:
#
#     a copy has the size of its original         so the counted memory of databases and collections stays correct
#     a copied item keeps its birth               so no WATCH and no transaction notices it
#     the path to a copy is fresh                 so a rollback finds it

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.vec cimport Vec

cdef struct Bookmark:
    # Where a walk continues. The position is a key, since ranks and addresses change between two steps.
    Vec[char] key
    # Whether the walk has finished the tree by key, and is in the second tree. That tree is ordered by expiry or by
    # score, and shares the first tree's items.
    bint in_second_tree

cdef struct Relocation:
    uint32_t keyspace
    Bookmark key_position
    Bookmark element_position   # the position within the collection whose key is `key_position`
    int64_t budget              # the work left in the current step; a visit of an item costs 1
    uint64_t moved_bytes        # the bytes that all walks have copied so far
