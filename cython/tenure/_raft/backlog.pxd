# A leader steps down if a quorum answers only old messages (rule 23 in docs/internals/lease-safety.md).
#
# On a slow uplink, the leader's messages form a growing *backlog*. They still arrive and are answered, so no follower times
# out and the quorum check passes. But the delay keeps growing, until every call times out.
#
# When `Raft.backlog_step_downs` increases, the host must drop its queued messages. Otherwise the followers keep receiving
# messages from their former leader and never elect a new one.
#
# If the same member is re-elected before it hears from another leader, it resends the same entries from the start, and is
# exempt from this check until it has committed them. Otherwise an entry that takes longer than the limit to send would stall
# the group permanently.

from libc.stdint cimport int64_t

# The value of `RaftConfig.backlog_limit_ns` for this election timeout.
cdef int64_t backlog_limit_ns(int64_t election_timeout_ns) noexcept nogil
