# Whether a member keeps up with its leader's log. `catch_up.pyx` has the rule.

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Raft

# On a leader: whether member `id` has shown that it stores the log as it was at most an election timeout ago.
cdef bint raft_has_caught_up(const Raft* r, uint64_t id, int64_t now_ns) noexcept nogil
# How long ago that was. Only meaningful for a member that has caught up.
cdef int64_t raft_lag_ns(const Raft* r, uint64_t id, int64_t now_ns) noexcept nogil
