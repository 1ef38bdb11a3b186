# Changes of membership: proposing them, applying them to the configuration, and leaving joint configurations.

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Raft

# Gives a blank member (one with no vote and no entry stored) a new id. The member forgets its configuration and waits for
# the log. Returns ERR_BAD_TARGET, and keeps the id, if the member is not blank.
cdef int raft_set_id(Raft* r, uint64_t id, int64_t now_ns) noexcept nogil
