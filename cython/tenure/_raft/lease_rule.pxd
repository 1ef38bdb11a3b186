# The leader's side of the lease (rules 5 and 8 in docs/internals/lease-safety.md).
#
# A *dependent* is an additional lease word that is cleared together with this member's lease.

from tenure._core.compiled cimport LeaseWord
from tenure._raft.state cimport Progress, Raft

cdef bint is_sole_voter(const Raft* r) noexcept nogil
# Adds a lease word that is withdrawn whenever this member's lease is. The word is withdrawn at once, unless this member
# leads and has not withdrawn its lease. Keeps a reference until `lease_drop_dependent`. Returns False if out of memory.
cdef bint lease_add_dependent(Raft* r, LeaseWord* word) noexcept nogil
# undoes one `lease_add_dependent` of `word`, if any
cdef void lease_drop_dependent(Raft* r, LeaseWord* word) noexcept nogil
# closes every lease word that `lease_add_dependent` added, and drops the references to them
cdef void lease_close_dependents(Raft* r) noexcept nogil
# Counts a vote towards the lease, which is unsafe (hazard H27). Called only in the simulator's build, with
# GUARD_VOTE_NOT_PROMISE off.
cdef void lease_on_vote(Raft* r, Progress* p) noexcept nogil
