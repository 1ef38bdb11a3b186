"""Records a member's latencies and lease lapses. A *lapse* is a period without a lease.

The Raft core does not say why a lease ended, so the cause is read from the core's state right afterwards.

A leader that crashes takes its records with it. So the next leader also records the gap between the old lease and its own.
"""

from libc.stdint cimport int64_t, uint64_t
from libc.string cimport memset

from tenure._core.compiled cimport lease_expiry_ns
from tenure._host.state.gauges cimport MemberGauges, gauge_add, gauge_get, gauge_set, gauges_copy
from tenure._raft.state cimport Raft
from tenure._raft.types cimport CANDIDATE, LEADER, OK

cdef enum LapseCause:
    NO_QUORUM, PAUSED, CLOCK, FAILED, STATE_MACHINE, DISK, TRANSFER, NEWER_TERM, STEPPED_DOWN, MEMBERSHIP
    LEADER_LOST, HANDED_OVER

cdef tuple CAUSES = (
    "no_quorum", "paused", "clock", "failed", "state_machine", "disk", "transfer", "newer_term", "stepped_down", "membership",
    "leader_lost", "handed_over")

cdef int64_t[HISTOGRAM_BOUNDS] BOUNDS_NS
BOUNDS_NS = [digit * 10 ** power for power in list(range(4, 11)) for digit in (1, 2, 5)][:HISTOGRAM_BOUNDS]


cdef void histogram_add(Histogram* histogram, int64_t duration_ns, uint64_t count) noexcept nogil:
    cdef size_t bucket = 0
    while bucket < HISTOGRAM_BOUNDS and duration_ns > BOUNDS_NS[bucket]:
        bucket += 1
    gauge_add(&histogram.counts[bucket], count)
    if duration_ns > 0:
        gauge_add(&histogram.sum_ns, <uint64_t>duration_ns * count)


cdef LapseCause cause_of_expiry(const TimingHistory* h, const Raft* r, int64_t now_ns) noexcept nogil:
    cdef size_t i
    # a running leader checks its lease at every heartbeat, so such a long gap means that the process was paused
    if now_ns - h.lease_checked_ns > r.config.promise_ns // 2:
        return PAUSED
    for i in range(r.progress.size):
        if r.progress.data[i].rate_refused:
            return CLOCK
    return NO_QUORUM


cdef LapseCause cause_of_withdrawal(const TimingHistory* h, const Raft* r, bint stalled) noexcept nogil:
    if r.failed != OK:
        return FAILED
    if r.lease_suspended:
        return STATE_MACHINE
    if stalled:
        return DISK
    if r.transferee != 0:
        return TRANSFER
    if r.term != h.lease_term:
        return NEWER_TERM
    return MEMBERSHIP if r.role == LEADER else STEPPED_DOWN


cdef void begin_lapse(TimingHistory* h, LapseCause cause, uint64_t term, int64_t began_ns) noexcept nogil:
    cdef Lapse lapse
    memset(&lapse, 0, sizeof(lapse))
    lapse.began_ns = began_ns
    lapse.cause = cause
    lapse.term = term
    h.open_lapse = &h.lapses[gauge_get(&h.lapse_count) % LAPSE_SLOTS]
    gauges_copy(h.open_lapse, &lapse, sizeof(lapse))
    gauge_add(&h.lapse_count, 1)


cdef bint is_taking_over(const TimingHistory* h, const Raft* r) noexcept nogil:
    """Whether this member is taking over from the leader that it heard last, and has yet to record the lapse.

    The lapse is the gap between that leader's lease and this member's.
    """
    cdef uint64_t count = gauge_get(&h.lapse_count)
    if not (r.role == LEADER or (r.role == CANDIDATE and r.release_term != 0)) or r.config.promise_ns == 0:
        return False
    return r.time.term > (gauge_get(&h.lapses[(count - 1) % LAPSE_SLOTS].term) if count else 0)


cdef void history_record_lease_state(
        TimingHistory* h, MemberGauges* gauges, const Raft* r, bint stalled, int64_t now_ns) noexcept nogil:
    cdef int64_t expiry_ns = 0 if r.lease == NULL else lease_expiry_ns(r.lease)
    now_ns = max(now_ns, h.lease_checked_ns)  # an older reading of the clock would make an expired lease look valid again
    cdef bint valid = now_ns < expiry_ns
    if h.expiry_ns != 0:
        if h.expiry_ns <= now_ns and not valid:
            gauge_add(&gauges.lapses_deadline, 1)
            begin_lapse(h, cause_of_expiry(h, r, now_ns), h.lease_term, max(h.expiry_ns, expiry_ns))
        elif not valid:
            gauge_add(&gauges.lapses_withdrawn, 1)
            begin_lapse(h, cause_of_withdrawal(h, r, stalled), h.lease_term, now_ns)
        elif expiry_ns > h.expiry_ns:
            gauge_add(&gauges.lease_renewals, 1)
    elif h.open_lapse == NULL and is_taking_over(h, r):
        begin_lapse(h, LEADER_LOST if r.role == LEADER else HANDED_OVER, r.time.term, r.time.heard_ns)
    if h.open_lapse != NULL and (valid or (r.lead != 0 and r.lead != r.config.id)):
        gauge_set(&h.open_lapse.next_leader, r.lead)
        gauge_set(&h.open_lapse.ended_ns, now_ns)
        h.open_lapse = NULL
    h.lease_checked_ns = now_ns
    h.expiry_ns = expiry_ns if valid else 0
    h.lease_term = r.term


cdef void history_count_reads(TimingHistory* h, uint64_t count) noexcept nogil:
    if h.open_lapse != NULL:
        gauge_add(&h.open_lapse.quorum_reads, count)


cdef dict histogram_report(const Histogram* histogram):
    cdef Histogram copy
    gauges_copy(&copy, histogram, sizeof(copy))
    return {"bounds_ns": BOUNDS_NS, "counts": copy.counts, "sum_ns": copy.sum_ns}


cdef dict history_report(const TimingHistory* h):
    """Return the latency histograms by name, and the recent periods without a lease, oldest first."""
    cdef uint64_t number, count = gauge_get(&h.lapse_count)
    cdef Lapse copy
    cdef dict lapse
    cdef list lapses = []
    for number in range(count - min(count, <uint64_t>LAPSE_SLOTS - 1), count):
        gauges_copy(&copy, &h.lapses[number % LAPSE_SLOTS], sizeof(copy))
        lapse = copy
        lapse["cause"] = CAUSES[copy.cause]
        lapses.append(lapse)
    return {
        "lapses": lapses,
        "histograms": {
            "quorum_read": histogram_report(&h.quorum_read),
            "write": histogram_report(&h.write),
            "log_write": histogram_report(&h.log_write),
        },
    }
