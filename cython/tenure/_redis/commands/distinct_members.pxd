"""A hash table that numbers the distinct members of a union, in the order in which they first occur.

The hash function has random secrets, so no stored members make a union slow. No result depends on them.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.node cimport Key

cdef struct Distinct:
    Vec[Key] members            # by number; they point to the caller's bytes
    Vec[uint64_t] slots         # half of a member's hash above its number plus 1; 0: free. At most half are taken.
    uint64_t seed
    uint64_t factor

cdef void distinct_init(Distinct* d) noexcept nogil
# The member's number. A new member is added, and gets the next one. -1 without memory.
cdef int64_t distinct_number(Distinct* d, Key member) noexcept nogil
cdef void distinct_release(Distinct* d) noexcept nogil
