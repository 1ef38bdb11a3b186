"""Compares the age of the newest message that a quorum has answered with its limit. `backlog.pxd` explains why."""

from libc.stdint cimport int64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport NO_MEMBER

cdef enum:
    BACKLOG_ELECTION_TIMEOUTS = 10
    # The limit has a floor, because a short election timeout does not make large values transfer any faster.
    MIN_BACKLOG_LIMIT_NS = 10_000_000_000
    # The former leader has the longest log and would win again, so it lets the others campaign for two timeouts first.
    CAMPAIGN_DELAY_TIMEOUTS = 2


cdef int64_t backlog_limit_ns(int64_t election_timeout_ns) noexcept nogil:
    return max(BACKLOG_ELECTION_TIMEOUTS * election_timeout_ns, <int64_t>MIN_BACKLOG_LIMIT_NS)


cdef bint step_down_if_backlogged(Raft* r) noexcept nogil:
    """Call on a leader whenever its heartbeats are due. Returns whether it has stepped down."""
    if r.config.backlog_limit_ns == 0 or r.now_ns <= 0:
        return False
    if r.stepped_down_for_backlog:
        r.stepped_down_for_backlog = not own_term_committed(r)
        r.quorum_acked_stamp_ns = r.now_ns
    # `quorum_acked_stamp_ns` never decreases, so a new voter gets the full time limit for its first reply.
    r.quorum_acked_stamp_ns = max(r.quorum_acked_stamp_ns or r.now_ns, min(r.now_ns, stamp_answered_by_quorum(r)))
    if r.now_ns - r.quorum_acked_stamp_ns <= r.config.backlog_limit_ns:
        return False
    become_follower(r, r.term, NO_MEMBER)
    r.election_timeout += CAMPAIGN_DELAY_TIMEOUTS * r.config.election_ticks
    r.backlog_step_downs += 1
    r.stepped_down_for_backlog = True
    return True
