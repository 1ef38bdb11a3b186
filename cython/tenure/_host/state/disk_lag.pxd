# Detects a leader whose disk is slower than its followers', so that the leader can transfer its leadership.
#
# A leader answers a write only once its own disk has the entry, so a slow disk delays every client. The check for a
# stalled disk (hazard H26) misses a disk that is only sometimes slow. So the leader adds up the time during which a
# majority of the voters, not counting itself, had entries that its own disk lacked. The sum decays while the disk keeps
# up. Above a threshold, the leader hands over.
#
# Only the loop thread calls these functions, which allocate no memory.

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Raft

# The initial state is all zeros. Times are CLOCK_MONOTONIC.
cdef struct DiskLag:
    int64_t checked_ns           # the time of the last check
    # when a majority of the voters got ahead of the leader's disk; 0 = no majority is ahead now
    int64_t behind_since_ns
    int64_t total_lag_ns         # the total time spent behind a majority; shrinks while this disk keeps up

# Call at every tick. Returns the voter that should lead instead, or 0.
cdef uint64_t disk_lag_successor(DiskLag* lag, const Raft* r, int64_t monotonic_ns) noexcept nogil
