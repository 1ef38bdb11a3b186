# A member's diagnostics: latency histograms, and the most recent *lapses* (periods without a lease).
#
# The loop thread records; any thread may ask for a report. No decision depends on anything here, and a lease read never
# touches it. Times are readings of the lease clock, which is monotonic and keeps running during a suspension.

from libc.stdint cimport int64_t, uint64_t

from tenure._host.state.gauges cimport MemberGauges
from tenure._raft.state cimport Raft

cdef enum:
    HISTOGRAM_BOUNDS = 19       # the number of bucket bounds: 10, 20, 50, 100 ... microseconds, up to 10 seconds
    # the size of the ring `TimingHistory.lapses`; `history_report` omits the slot that is overwritten next
    LAPSE_SLOTS = 17

# Other threads read the fields of Histogram and Lapse, so access them only through the functions of `gauges.pxd`.
cdef struct Histogram:
    uint64_t counts[HISTOGRAM_BOUNDS + 1]
    uint64_t sum_ns

cdef struct Lapse:
    uint64_t ended_ns           # when this member had a lease again or learnt of another leader; 0 = not yet
    uint64_t next_leader
    uint64_t began_ns
    uint64_t cause
    uint64_t term
    uint64_t quorum_reads

cdef struct TimingHistory:
    Histogram quorum_read       # from the request until it is confirmed and its index is applied
    Histogram write             # on a leader, from the proposal of an entry until it is applied
    Histogram log_write         # from handing entries to the log writer until it reports them durable
    Lapse lapses[LAPSE_SLOTS]   # a ring; lapse number n is at n % LAPSE_SLOTS
    uint64_t lapse_count        # the number of lapses so far; access it through `gauges.pxd`
    # Private to the loop thread:
    Lapse* open_lapse           # the lapse in progress; null = none
    int64_t lease_checked_ns
    int64_t expiry_ns           # the lease's expiry at the last check (`lease_checked_ns`); 0 = the lease was not valid
    uint64_t lease_term

cdef void histogram_add(Histogram* histogram, int64_t duration_ns, uint64_t count) noexcept nogil
# Records whether the lease was renewed or has lapsed since the last call.
cdef void history_record_lease_state(
    TimingHistory* h, MemberGauges* gauges, const Raft* r, bint stalled, int64_t now_ns) noexcept nogil
# Counts `count` quorum reads towards the current period without a lease (`open_lapse`), if there is one.
cdef void history_count_reads(TimingHistory* h, uint64_t count) noexcept nogil
cdef dict history_report(const TimingHistory* h)
