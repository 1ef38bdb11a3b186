"""The leader's side of the lease (rules 5 and 8 in docs/internals/lease-safety.md).

The *lease* is the leader's right to answer reads alone until an expiry. A *lease word* is the atomic from which reader
threads load the expiry of a lease (_core/lease.hpp). A *dependent* word is an additional lease word that is cleared
together with this member's lease. A *grant* is a lease that the leader gives to a follower, the grant's *holder*
(granting.pyx). The *proof build* is a build for the simulator, in which *guards* (safety checks) can be switched off
(guards.pxd).
"""

from tenure._core.lease cimport LeaseWord
from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport Configuration, Message

cdef bint is_sole_voter(const Raft* r) noexcept nogil
# call on becoming leader: allows a lease in the new term, but does not start one
cdef void lease_open(Raft* r) noexcept nogil
cdef void lease_withdraw(Raft* r) noexcept nogil        # ends the lease for the rest of the term
# Ends this member's lease and its grant. It gets neither again, in any term, until `lease_suspended` is cleared.
cdef void lease_suspend(Raft* r) noexcept nogil
# Adds a lease word that is withdrawn whenever this member's lease is. The word is withdrawn at once, unless this member
# leads and has not withdrawn its lease. Keeps a reference until `lease_drop_dependent`. Returns False if out of memory.
cdef bint lease_add_dependent(Raft* r, LeaseWord* word) noexcept nogil
# undoes one `lease_add_dependent` of `word`, if any
cdef void lease_drop_dependent(Raft* r, LeaseWord* word) noexcept nogil
# closes every lease word that `lease_add_dependent` added, and drops the references to them
cdef void lease_close_dependents(Raft* r) noexcept nogil
cdef void lease_on_reply(Raft* r, Progress* p, const Message* m) noexcept nogil
# Counts a vote towards the lease, which is unsafe (hazard H27). Called only in the simulator's build, with
# GUARD_ACKNOWLEDGEMENT off.
cdef void lease_on_vote(Raft* r, Progress* p) noexcept nogil
cdef void lease_update(Raft* r) noexcept nogil
# Ends the lease if configuration `to` has other voters, because the lease was computed for the old voters. Call this before
# switching to `to`, and `lease_update` afterwards.
cdef void lease_before_switch(Raft* r, const Configuration* to) noexcept nogil
# ends the grant that this member holds as a follower; grants that it has already requested will be ignored
cdef void grant_clear(Raft* r) noexcept nogil
cdef void fail(Raft* r, int code) noexcept nogil        # stops the member with `code`, and ends its lease and its grant
