# A hash table that numbers the distinct members of a union, in the order in which they first occur.
#
# The hash function has random secrets, so a client cannot choose members that make a union slow. No result depends on the
# secrets.

from libc.stdint cimport uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Key

cdef struct Distinct:
    Vec[Key] members            # indexed by number; the keys point to the caller's bytes
    # the hash in the upper 32 bits, the number plus 1 in the lower; 0: free. At most half are taken.
    Vec[uint64_t] slots
    uint64_t seed
    uint64_t factor
