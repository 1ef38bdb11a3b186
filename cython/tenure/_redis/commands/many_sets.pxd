"""Unions and differences of many sets, at a cost that follows the sum of their sizes.

A few sets are combined by looking each member up in each set. With many, that costs members times sets, so their members
are gathered and sorted instead. A set may be a sorted set, and null is an empty one.
"""

from tenure._core.vec cimport Vec
from tenure._redis.call cimport Call
from tenure._store.tree.node cimport Item, Key

cdef enum:
    FEW_SETS = 8

cdef struct Subtracted:
    # The sets after the first of a difference.
    Vec[Item*] sets             # are searched one by one
    Vec[Key] members            # of all the others, in order

# Keeps one of each set, in any order. A few sets are left as they are.
cdef void drop_repeated_sets(Vec[Item*]* sets) noexcept nogil
# Fills `members` with the union, in order. They point into the sets. False without memory.
cdef bint gather_members(Call* c, Vec[Item*]* sets, Vec[Key]* members) noexcept nogil
# `sets` are all those of a difference. False without memory; otherwise the caller releases `s`.
cdef bint prepare_subtracted(Call* c, Subtracted* s, Item** sets, size_t count) noexcept nogil
cdef bint is_subtracted(Call* c, const Subtracted* s, Key member) noexcept nogil
cdef void release_subtracted(Subtracted* s) noexcept nogil
