"""Checks a member's link to its leader, and its oldest pending write to the log."""

from libc.stdint cimport int64_t

from tenure._host.group.member cimport Member
from tenure._host.state.gauges cimport gauge_set
from tenure._net.transport cimport transport_outage_ns
from tenure._raft.types cimport NO_MEMBER

cdef enum:
    # Longer than it takes to replace a silent connection, so that a fault which heals by itself moves no clients.
    # `engine/_runtime/health.py` names this time.
    UNHEALTHY_NS = 10000000000


cdef void health_tick(Member* m, int64_t monotonic_ns) noexcept nogil:
    cdef bint follows = m.raft.lead != NO_MEMBER and m.raft.lead != m.id
    cdef bint is_cut_off = follows and transport_outage_ns(m.transport, m.raft.lead) >= UNHEALTHY_NS
    gauge_set(&m.gauges.unreachable_leader, m.raft.lead if is_cut_off else 0)
    gauge_set(&m.gauges.log_is_stalled, m.oldest_write_ns != 0 and monotonic_ns - m.oldest_write_ns >= UNHEALTHY_NS)
