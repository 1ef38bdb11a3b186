"""Health checks: the link to the leader, stalled log writes, and whether the member has caught up."""

from libc.stdint cimport int64_t

from tenure._host.state.compiled cimport Caller, Member
from tenure._host.state.gauges cimport gauge_set
from tenure._net.compiled cimport transport_outage_ns
from tenure._raft.types cimport NO_MEMBER, OK

cdef enum:
    # Longer than it takes to replace a silent connection, so that a transient fault does not make clients fail over.
    # `engine/_notices/health.py` mentions this value.
    UNHEALTHY_AFTER_NS = 10_000_000_000


cdef void health_tick(Member* m, int64_t monotonic_ns, int64_t tick_ns) noexcept nogil:
    cdef bint follows = m.raft.lead != NO_MEMBER and m.raft.lead != m.id
    cdef bint is_cut_off = follows and transport_outage_ns(m.transport, m.raft.lead) >= UNHEALTHY_AFTER_NS
    # A learner never campaigns, so it does not forget a silent leader, and that host's greetings keep the link alive.
    cdef bint is_leader_silent = follows and m.raft.leader_silent_ticks > max(
        UNHEALTHY_AFTER_NS // tick_ns, <int64_t>m.raft.config.election_ticks)
    gauge_set(&m.gauges.unreachable_leader, m.raft.lead if is_cut_off else 0)
    gauge_set(&m.gauges.silent_leader, m.raft.lead if is_leader_silent and not is_cut_off else 0)
    gauge_set(&m.gauges.log_is_stalled, m.oldest_write_ns != 0 and monotonic_ns - m.oldest_write_ns >= UNHEALTHY_AFTER_NS)


cdef bint health_try_read(Member* m, int64_t now_ns) noexcept nogil:
    cdef Caller nobody = Caller(NULL, NULL)
    # At most one attempt per tick: the leader rejects reads immediately while this member is not in its configuration.
    if m.reads.size or m.raft.lead == NO_MEMBER or m.raft.failed != OK or m.first_read_tick > m.ticks:
        return False
    m.first_read_tick = m.ticks + 1
    member_read_batch(m, &nobody, 0, now_ns)
    return True
