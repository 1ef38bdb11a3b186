# Quorum arithmetic over a majority or joint configuration. Pure functions on stack arrays.

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._raft.state cimport Vote
from tenure._raft.types cimport VoteResult

# Returns the greatest x such that a majority of the `count` values are >= x. Sorts `values` in place. With no values it
# returns INT64_MAX, so that an empty half of a configuration does not affect the minimum over both halves.
cdef int64_t quorum_value(int64_t* values, int32_t count) noexcept nogil
# Tallies the votes of `voters`, one half of a configuration. `votes` may be in any order. An empty half gives VOTE_WON.
cdef VoteResult quorum_vote(const uint64_t* voters, int32_t count, const Vote* votes, size_t votes_count) noexcept nogil
cdef VoteResult quorum_joint_vote(VoteResult incoming, VoteResult outgoing) noexcept nogil
