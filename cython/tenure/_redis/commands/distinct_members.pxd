# A hash table that numbers the distinct members of a union, in the order in which they first occur.
#
# The hash function has random secrets, so a client cannot choose members that make a union slow. No result depends on the
# secrets.

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef struct DistinctMembers:
    Vec[Key] members            # indexed by number; the keys point to the caller's bytes
    # Each slot has the hash in its upper 32 bits and the number plus 1 in the lower, or is 0 if free. At most half are used.
    Vec[uint64_t] slots
    uint64_t seed
    uint64_t factor
