# Elections: roles, campaigns, votes, hand-over.

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft

# Repeats a candidate's vote request to voter `id`, in case the request or its answer was lost. Otherwise the candidate
# would wait for its election timeout. A request to found the group is never repeated: the voter may have lost its disk since
# its pre-vote, and its founding vote would let it take part again without its data.
cdef void raft_repeat_vote_request(Raft* r, uint64_t id) noexcept nogil
