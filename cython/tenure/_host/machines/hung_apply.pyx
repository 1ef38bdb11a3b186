"""Detects a hung call of a Python state machine's `apply`, and moves leadership to another member.

A leader applies each entry first, so one hung call there stops all writes, while its heartbeats continue.

The host's loop watches the call, since a Python thread could be stuck as well: the call may hold the GIL, or the lock
of a log handler. A member whose call is overdue reports the hang to its peers. A hung leader hands over to a voter that
has reported no hang. The member does so once for each log index, and then does not stand for election until the call
returns. A command that is slow on every member keeps running wherever it began. The last member to begin that command
stays the leader, unless another member finishes the command first.

If the next leader fails, the hung member may have the longest log, so that nobody else can be elected. After a long time
without a leader, the hung member therefore starts over: it stands for election, and hands over again.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._host.state.gauges cimport gauge_add, gauge_get, gauge_set
from tenure._net.compiled cimport transport_send_data
from tenure._raft.compiled cimport is_voter, progress_of, raft_transfer
from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport LEADER, NO_MEMBER, OK

cdef enum:
    # How often a member repeats its DATA_HUNG report to its peers: a report can be lost, and a new peer can join.
    HUNG_REPORT_INTERVAL_NS = 1_000_000_000
    # a hung member stands for election again after this many election timeouts without a leader
    MAX_LEADERLESS_TIMEOUTS = 4


cdef uint64_t overdue_index(const Member* m, int64_t monotonic_ns) noexcept nogil:
    """The log index of the running `apply` call, if that call has exceeded its time limit; else 0."""
    cdef uint64_t due_ns = gauge_get(&m.python.call_due_ns)
    cdef uint64_t index = gauge_get(&m.python.call_index)
    if due_ns == 0 or due_ns > <uint64_t>monotonic_ns or due_ns != gauge_get(&m.python.call_due_ns):
        return 0
    return index


cdef uint64_t choose_transferee(const Raft* r) noexcept nogil:
    """Choose the next leader: of the other voters that respond and report no hang, the one with the longest log.

    Returns that voter's id, or 0 if there is none.
    """
    cdef const Progress* best = NULL
    cdef const Progress* p
    cdef size_t i
    for i in range(r.progress.size):
        p = &r.progress.data[i]
        if p.id == r.config.id or p.is_hung or p.is_learner or p.silent_ticks > 2 * r.config.heartbeat_ticks:
            continue
        if is_voter(r, p.id) and (best == NULL or p.match > best.match):
            best = p
    return 0 if best == NULL else best.id


cdef void yield_leadership(Member* m, uint64_t index, int64_t now_ns) noexcept nogil:
    """Transfer leadership, unless that was already done for the hung command at `index`. Retries a failed transfer."""
    cdef uint64_t target
    if m.python.transfer_begun_index == index and m.raft.lead != NO_MEMBER and m.raft.lead != m.id:
        m.python.transfer_done_index = index
    if (m.python.transfer_done_index == index
            and m.raft.leader_silent_ticks > MAX_LEADERLESS_TIMEOUTS * <int64_t>m.raft.config.election_ticks):
        m.python.transfer_begun_index = m.python.transfer_done_index = 0
    if m.raft.role == LEADER and m.raft.transferee == NO_MEMBER and m.python.transfer_done_index != index:
        target = choose_transferee(m.raft)
        if target != 0 and raft_transfer(m.raft, target, now_ns) == OK:
            m.python.transfer_begun_index = index


cdef void broadcast_hung_state(Member* m, char is_hung) noexcept nogil:
    cdef size_t i
    for i in range(m.raft.progress.size):
        if m.raft.progress.data[i].id != m.id:
            transport_send_data(m.transport, m.raft.progress.data[i].id, DATA_HUNG, &is_hung, 1, NULL, 0)


cdef void update_hung_peers_gauge(Member* m) noexcept nogil:
    cdef uint64_t count = 0
    cdef size_t i
    for i in range(m.raft.progress.size):
        count += m.raft.progress.data[i].is_hung
    gauge_set(&m.gauges.hung_peers, count)


cdef bint hung_apply_tick(Member* m, int64_t now_ns, int64_t monotonic_ns) noexcept nogil:
    cdef uint64_t index = overdue_index(m, monotonic_ns)
    cdef bint has_changed = index != gauge_get(&m.gauges.hung_index)
    if index != 0:
        if has_changed:
            gauge_add(&m.gauges.hung_applies, 1)
        yield_leadership(m, index, now_ns)
    m.raft.is_abstaining = index != 0 and m.python.transfer_done_index == index
    gauge_set(&m.gauges.hung_index, index)
    if has_changed or (gauge_get(&m.gauges.hung_applies) != 0 and monotonic_ns >= m.python.report_due_ns):
        m.python.report_due_ns = monotonic_ns + HUNG_REPORT_INTERVAL_NS
        broadcast_hung_state(m, index != 0)
    update_hung_peers_gauge(m)
    return has_changed


cdef void set_peer_hung(Member* m, uint64_t peer, bint is_hung) noexcept nogil:
    cdef Progress* p = progress_of(m.raft, peer)
    if p != NULL:
        p.is_hung = is_hung


cdef void hung_apply_on_report(Member* m, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil:
    if size != 0 and m.python.present:
        set_peer_hung(m, peer, bytes[0] != 0)


cdef void hung_apply_on_reconnect(Member* m, uint64_t peer) noexcept nogil:
    set_peer_hung(m, peer, False)
    m.python.report_due_ns = 0


cdef bint is_known_to_hang(Member* m, uint64_t peer) noexcept nogil:
    cdef const Progress* p = progress_of(m.raft, peer)
    return p != NULL and p.is_hung
