"""Unions and differences of many sets, at a cost that grows with the sum of their sizes.

A few sets are combined by looking each member up in each set. With many sets, that would cost members times sets, so the
members are gathered and sorted instead. Any set may be a sorted set, and null stands for an empty set.
"""

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._store.tree.node cimport Item, Key

cdef enum:
    FEW_SETS = 8

cdef struct Subtracted:
    # The sets that a difference subtracts from its first set.
    Vec[Item*] sets             # the sets that are searched one by one
    Vec[Key] members            # the sorted members of all the other sets

# Removes duplicates from `sets`, which may reorder them. Does nothing for up to FEW_SETS sets.
cdef void drop_repeated_sets(Vec[Item*]* sets) noexcept nogil
# Fills `members` with the sorted union. The members point into the sets. Returns False without memory.
cdef bint gather_members(Call* c, Vec[Item*]* sets, Vec[Key]* members) noexcept nogil
# Fills `s` from all operands of a difference, including the first. Returns False without memory; otherwise the caller
# releases `s`.
cdef bint prepare_subtracted(Call* c, Subtracted* s, Item** sets, size_t count) noexcept nogil
cdef bint is_subtracted(Call* c, const Subtracted* s, Key member) noexcept nogil
cdef void release_subtracted(Subtracted* s) noexcept nogil
