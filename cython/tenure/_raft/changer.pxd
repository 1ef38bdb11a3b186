# Computes the configuration that results from a change of membership. Touches no other state.

from libc.stdint cimport int32_t, uint64_t

from tenure._raft.types cimport MAX_CHANGES, ConfChange, Configuration, MemberChange

cdef struct ChangeResult:
    Configuration configuration
    # The members that the change removed, each listed once. A member that the same change added back stays listed, so
    # the leader forgets how much of the log that member has.
    uint64_t dropped[MAX_CHANGES]
    int32_t dropped_count

cdef bint configuration_is_sane(const Configuration* c) noexcept nogil
cdef bint ids_contain(const uint64_t* ids, int32_t count, uint64_t id) noexcept nogil
# whether `id` is a voter (incoming or outgoing) or a learner
cdef bint is_tracked(const Configuration* c, uint64_t id) noexcept nogil
# The functions below return a Code, and fill `into` if it is OK. `c` must pass `configuration_is_sane`. Changes whose
# id is NO_MEMBER are ignored.
cdef int change_simple(
    const Configuration* c, const MemberChange* changes, int32_t count, ChangeResult* into) noexcept nogil
cdef int change_enter_joint(
    const Configuration* c, bint auto_leave, const MemberChange* changes, int32_t count, ChangeResult* into) noexcept nogil
cdef int change_leave_joint(const Configuration* c, ChangeResult* into) noexcept nogil
# Calls `change_simple`, `change_enter_joint` or `change_leave_joint`, whichever the change needs.
cdef int change_apply(const Configuration* c, const ConfChange* change, ChangeResult* into) noexcept nogil
