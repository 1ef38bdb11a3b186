"""The lease model's helpers for grants (rules 13 to 16 in docs/internals/lease-safety.md).

They are pure functions of one member. `model_rules` has the steps that use them.
"""

from libc.stdint cimport uint8_t

from tenure._dev.proof.model_state cimport MODEL_MAX_ENTRIES, MODEL_MAX_MEMBERS, Member, State


cdef inline bint has_outstanding_grant(const Member* m) noexcept nogil:
    """Whether this member has issued a grant that is still valid."""
    cdef int p
    for p in range(MODEL_MAX_MEMBERS):
        if m.issued_grants[p].left:
            return True
    return False


cdef inline uint8_t last_received_by_holders(const Member* m) noexcept nogil:
    """Rule 14: the last entry that this member may commit."""
    cdef uint8_t index = MODEL_MAX_ENTRIES
    cdef int p
    for p in range(MODEL_MAX_MEMBERS):
        if m.issued_grants[p].left:
            index = min(index, m.issued_grants[p].received)
    return index


cdef inline bint has_all_applied_entries(const State* s, const Member* m, int end) noexcept nogil:
    """Whether the first `end` entries of this log include whatever any member has applied."""
    cdef int j
    for j in range(s.max_applied):
        if j >= end or m.log[j] != s.chosen[j]:
            return False
    return True
