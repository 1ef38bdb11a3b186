"""The leader's side of grants (rules 13, 14, 16 and 17 in docs/internals/lease-safety.md).

A *grant* is a lease that the leader gives to a follower. Until the grant ends, the leader commits only entries that this
follower has received. To *recall* a grant is to ask the follower to give it up early. A *promise* is a member's pledge to a
leader to vote for no other member for a set time (promise.pyx). A leader that has given up its lease may *release* the
promises, so that a successor can be elected at once. The *host* is the code that drives the Raft core and does its I/O.
"""

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport Message

# Returns the highest index that the grants allow to be committed, given that a quorum has stored the log up to `stored`.
cdef uint64_t grants_allow(Raft* r, uint64_t stored) noexcept nogil
# `grants_on_report` handles a follower's message that requests or gives up a grant. After that call or `grants_review`,
# the caller must retry whatever the grants had blocked: commits, and the release of promises.
cdef void grants_on_report(Raft* r, const Message* m) noexcept nogil
cdef void grants_review(Raft* r) noexcept nogil         # ends expired grants, and recalls those that must end early
# Whether the leader is waiting on a grant: the grant holds up a commit, or all grants must end early. A grant
# may expire without any message, so the host must keep ticking meanwhile.
cdef bint grants_are_awaited(const Raft* r) noexcept nogil
