# Unions and differences of many sets, at a cost that grows with the sum of their sizes.
#
# A few sets are combined by looking each member up in each set. With many sets, that would cost members times sets, so the
# members are gathered and sorted instead. Any set may be a sorted set, and null stands for an empty set.

from tenure._core.vec cimport Vec
from tenure._store.tree.compiled cimport Item, Key

cdef enum SetOperation:
    INTERSECTION, UNION, DIFFERENCE

cdef enum:
    MANY_SETS_THRESHOLD = 8

cdef struct SubtractedSets:
    # The sets that a difference subtracts from its first set.
    Vec[Item*] sets             # the sets that are searched one by one
    Vec[Key] members            # the sorted members of all the other sets
