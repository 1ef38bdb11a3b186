# Log replication: the leader's appends and commits, the follower's answers.
#
# A *promise* is a member's pledge to a leader to vote for no other member for a set time (promise.pyx). The promises of a
# majority give the leader its *lease*, the right to answer reads alone (lease_rule.pyx). A leader that has given up its lease
# may *release* the promises, so that a successor can be elected at once.

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft

cdef bint is_voter(const Raft* r, uint64_t id) noexcept nogil
