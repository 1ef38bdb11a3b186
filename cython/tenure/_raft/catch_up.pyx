"""Decides whether a learner may become a voter (lease rule 27, H74).

Commits and elections may need a new voter at once. So it must be running, have its disk, and be able to acknowledge a new entry
soon. `match` shows none of this: it may come from a process whose disk is gone, and a few entries can take minutes to send.

The leader therefore measures a member's lag in time. It notes its last index as a *target*. When the member has acknowledged
the target, it is known to store the log as it was at that instant, and the leader notes a new target. Under load a member never
has the very last entry, but it keeps reaching its targets. A member that has the whole log shows so with every reply.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.guards cimport GUARD_CAUGHT_UP, guard_on
from tenure._raft.state cimport REPLICATE, Progress, Raft
from tenure._raft.types cimport Message


cdef void record_catch_up(const Raft* r, Progress* p, const Message* m) noexcept nogil:
    """Call for a reply that is no rejection. It shows that its sender still has the entries up to `p.match` (lease rule 11)."""
    cdef uint64_t last = log_last_index(&r.log)
    if p.match >= p.target_index and m.stamp_ns <= r.now_ns:
        p.caught_up_ns = max(p.caught_up_ns, m.stamp_ns if p.match == last else min(m.stamp_ns, p.target_ns))
        p.target_index, p.target_ns = last, r.now_ns


cdef int64_t raft_lag_ns(const Raft* r, uint64_t id, int64_t now_ns) noexcept nogil:
    return 0 if id == r.config.id else now_ns - find_progress(r, id).caught_up_ns


cdef bint raft_has_caught_up(const Raft* r, uint64_t id, int64_t now_ns) noexcept nogil:
    cdef const Progress* p = find_progress(r, id)
    if p == NULL or p.match == 0:
        return False
    if id == r.config.id or not guard_on(r.config.guards_off, GUARD_CAUGHT_UP):
        return True
    # A broken connection ends the state REPLICATE, and the member may have stopped.
    return p.state == REPLICATE and 0 < p.caught_up_ns <= now_ns and raft_lag_ns(r, id, now_ns) <= r.config.election_timeout_ns
