# The memory limit of a store that has none set, and the group's decision whether that limit keeps a reserve of memory.
#
#     state      of the group's own database: key: a zero byte and "reserve"; its value: one byte, a `ReserveDecision`
#
# The leader makes the decision (../reserve_decision.pyx). See docs/internals/design/0021-eviction.md for the invariants.

from libc.stdint cimport uint64_t

from tenure._store.tree.compiled cimport Root

cdef enum ReserveDecision:
    RESERVE_UNDECIDED = 0       # never stored
    RESERVE_KEPT = 1
    RESERVE_GIVEN_UP = 2

cdef struct DefaultLimit:
    uint64_t safe_bytes         # the limit with a reserve; 0 if there is no default limit
    uint64_t machine_bytes      # the limit without a reserve
    uint64_t outgrown_bytes     # an undecided store that is larger than this gives up its reserve


cdef ReserveDecision stored_reserve_decision(const char* base, const Root* root) noexcept nogil
# Returns False if the effect fails.
cdef bint put_reserve_decision(Head* h, ReserveDecision decision) noexcept nogil
