# Elections: roles, campaigns, votes, hand-over.

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft

# Repeats a candidate's vote request to voter `id`, in case the request or its answer was lost. Otherwise the candidate
# would wait for its election timeout.
cdef void raft_repeat_vote_request(Raft* r, uint64_t id) noexcept nogil
