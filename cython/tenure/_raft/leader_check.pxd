# A follower's check that its leader has every entry that the follower has committed.
#
# Each function of `leader_check.pyx` returns False after it has failed the member with ERR_LEADER_LACKS.

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft

# `committed` is this member's commit index when it first asked for the read index that has now arrived.
cdef bint leader_check_read(Raft* r, uint64_t committed, uint64_t read_index) noexcept nogil
