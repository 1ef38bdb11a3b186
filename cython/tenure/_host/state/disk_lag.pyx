"""Accumulates a leader's disk lag and chooses a successor. `disk_lag.pxd` explains why."""

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport LEADER

cdef enum:
    TOLERATED_LAG_NS = 100_000_000  # a shorter lag is normal variation between disks, and is not counted
    # The leader hands over once its disk's accumulated lag (`total_lag_ns`) reaches this value. That much lag costs clients
    # more time than an election would.
    HAND_OVER_AFTER_NS = 3_000_000_000
    # while the disk keeps up, the accumulated lag shrinks by the elapsed time divided by this
    LAG_DECAY_DIVISOR = 8
    # The maximum elapsed time that one call of `disk_lag_successor` counts. A longer gap between calls means a paused
    # process, not a slow disk.
    MAX_GAP_NS = 500_000_000


cdef uint64_t best_voter_ahead(const Raft* r) noexcept nogil:
    """Return the voter with the longest log if a majority of the voters is ahead of the leader's disk; else 0.

    Only a voter that is ahead, and whose state machine does not hang, can be chosen.
    """
    cdef const Progress* p
    cdef const Progress* best = NULL
    cdef int32_t voters = 0, ahead = 0
    cdef size_t i
    if r.configuration.outgoing_count != 0:
        return 0                # no hand-over during a joint membership change, which will end soon
    for i in range(r.progress.size):
        p = &r.progress.data[i]
        if p.is_learner:
            continue
        voters += 1
        if p.id == r.config.id or p.match <= r.log.stable:
            continue
        ahead += 1
        if not p.is_hung and (best == NULL or p.match > best.match):
            best = p
    return best.id if best != NULL and ahead > voters // 2 else 0


cdef uint64_t disk_lag_successor(DiskLag* lag, const Raft* r, int64_t monotonic_ns) noexcept nogil:
    cdef int64_t passed_ns = min(monotonic_ns - lag.checked_ns, <int64_t>MAX_GAP_NS)
    cdef uint64_t successor
    lag.checked_ns = monotonic_ns
    if r.role != LEADER:
        lag.behind_since_ns = lag.total_lag_ns = 0
        return 0
    successor = best_voter_ahead(r)
    if successor == 0:
        lag.behind_since_ns = 0
    elif lag.behind_since_ns == 0:
        lag.behind_since_ns = monotonic_ns
    if successor == 0 or monotonic_ns - lag.behind_since_ns < TOLERATED_LAG_NS:
        lag.total_lag_ns = max(lag.total_lag_ns - passed_ns // LAG_DECAY_DIVISOR, <int64_t>0)
        return 0
    lag.total_lag_ns += passed_ns
    if lag.total_lag_ns < HAND_OVER_AFTER_NS:
        return 0
    lag.total_lag_ns = 0        # if the hand-over fails, the lag must build up again first
    return successor
