# A leader gives way if a quorum answers only old messages (rule 23 in docs/internals/lease-safety.md).
#
# Behind a slow uplink, the leader's messages form a growing *backlog*. They still arrive and are answered, so no follower times
# out, and the leader finds its quorum active. But each answer is older than the last, and no call succeeds in time.
#
# The *host* is the code that drives the Raft core and does its I/O. When `Raft.backlog_step_downs` rises, the host must drop
# what it has queued. Otherwise the followers keep hearing their former leader, and elect no other.
#
# If the others elect nobody, the same member leads again, and sends the same entries from their first byte. So it then stays
# until it has committed them. Otherwise an entry that takes longer than the limit would stop the group for good.

from libc.stdint cimport int64_t

# The value of `RaftConfig.backlog_limit_ns` for this election timeout.
cdef int64_t backlog_limit_ns(int64_t election_timeout_ns) noexcept nogil
