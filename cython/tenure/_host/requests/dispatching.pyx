"""Takes waiting commands in order, and proposes them to this member's log or sends them to the leader's host."""

from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.stdlib cimport qsort
from libc.string cimport memset
from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._core.blob cimport blob_release
from tenure._core.compiled cimport clock_now_ns
from tenure._host.group.compiled cimport member_propose
from tenure._host.requests.forward_frames cimport DATA_FORWARD, FORWARD_HAS_FLAGS, FORWARD_MAY_BLOCK, ForwardHead
from tenure._host.requests.repetition cimport FROM_PEER, NUMBERED, ONCE, REPEATABLE
from tenure._host.state.compiled cimport caller_gave_up, caller_try_begin
from tenure._host.state.gauges cimport gauge_add
from tenure._net.compiled cimport PeerStatistics, transport_peer_statistics, transport_send_data
from tenure._raft.types cimport ERR_MEMORY, ERR_NOT_LEADER, LEADER, NO_MEMBER, OK
from tenure._store.compiled cimport MAX_DEDUP_HEADER_BYTES, MAX_RETRY_MS

cdef enum:
    # how long to wait for a former leader's answers: a dead machine's connections may still look open
    OLD_LEADER_TIMEOUT_NS = 200_000_000
    # the longest wait for an answer, even if the caller has no timeout: an answer can be lost on an open connection
    ANSWER_TIMEOUT_NS = 60_000_000_000

cdef atomic[int64_t] suspended_ns       # tests add this to the clock, to simulate a suspension

cdef struct NumberedHead:
    ForwardHead forward
    char dedup_header[MAX_DEDUP_HEADER_BYTES]


cdef inline int64_t suspend_aware_ns() noexcept nogil:
    """Read the clock that keeps running while the machine is suspended, plus any suspension that a test simulates."""
    return clock_now_ns() + suspended_ns.load(memory_order_relaxed)     # relaxed: only tests set this offset


cdef bint is_ready_leader(const Forwarder* f) noexcept nogil:
    """Whether this member leads and is ready for proposals.

    The member is not ready during a transfer of leadership or its own removal, or before its evaluator has caught up. A
    proposal may still be refused for its size, or because too many bytes are uncommitted or unapplied.
    """
    cdef const Member* m = f.member
    return (
        m.raft.role == LEADER and m.raft.transferee == NO_MEMBER and m.raft.leaving_index == 0
        and (f.evaluator == NULL or evaluator_is_leader(f.evaluator)))


cdef bint has_waiting_commands(const Forwarder* f) noexcept nogil:
    return f.waiting_head != f.waiting.size or f.to_resend.size != 0


cdef bint may_dispatch(Forwarder* f) noexcept nogil:
    """Whether commands are waiting, a leader accepts them now, and `pause_sending` has not paused sending."""
    cdef uint64_t term = f.member.raft.term
    cdef bint has_leader = term > f.ended_term and (
        is_ready_leader(f) if f.member.raft.role == LEADER else f.member.raft.lead != NO_MEMBER)
    cdef bint is_new = has_leader and term != f.term and (has_waiting_commands(f) or f.sent_count or f.abandoned.size)
    if is_new:
        pause_sending(f, OLD_LEADER_TIMEOUT_NS)
    if not try_resume_sending(f):
        return False
    if is_new:
        f.term = term
        f.in_flight = 0
        # the abandoned sends need no cancellation: they went to a former leader, which can commit nothing new
        f.abandoned.clear()
    return has_leader and has_waiting_commands(f)


cdef int compare_arrival_order(const void* left, const void* right) noexcept nogil:
    cdef uint64_t a = (<Delivery**>left)[0].number, b = (<Delivery**>right)[0].number
    return <int>(a > b) - <int>(a < b)


cdef bint requeue_resends(Forwarder* f) noexcept nogil:
    """Put the commands to resend ahead of the waiting ones, in order of arrival. Returns False if out of memory."""
    cdef size_t count = f.to_resend.size, behind = f.waiting.size - f.waiting_head, i
    if count == 0:
        return True
    qsort(f.to_resend.data, count, sizeof(Delivery*), compare_arrival_order)
    if not f.to_resend.append(f.waiting.data + f.waiting_head, behind):
        return False
    for i in range(count):
        change_state(f.to_resend.data[i], DELIVERY_TO_RESEND, DELIVERY_WAITING)
        f.waiting_bytes += f.to_resend.data[i].command.size
    f.waiting, f.to_resend = f.to_resend, f.waiting
    f.waiting_head = 0
    f.to_resend.clear()
    return True


cdef bint is_too_old_to_resend(const Delivery* d) noexcept nogil:
    """Whether the command may have run so long ago that the store might no longer recognize a resend."""
    return d.in_doubt_term != 0 and suspend_aware_ns() - d.in_doubt_since_ns > <int64_t>MAX_RETRY_MS * 1_000_000


cdef inline bint is_overtaken(const Forwarder* f, const Delivery* d) noexcept nogil:
    """Whether a later command of the same lane (connection) already has an answer.

    The store cannot always detect such overtaking, because it remembers only commands that changed something.
    """
    return d.flags & ONCE and f.last_answered[d.lane % LANE_SLOTS] > d.number


cdef bint shorten_timeout(Forwarder* f, Delivery* d) noexcept nogil:
    """Before resending a blocking command, reduce its timeout by the time since its first send.

    Returns False if out of memory.
    """
    cdef int64_t waited_ms = (f.pass_ns - d.timeout_start_ns) // NS_PER_MS
    cdef Blob* shorter
    if d.shorten_timeout == NULL or waited_ms <= 0:
        return True
    shorter = d.shorten_timeout(d.command, <uint64_t>waited_ms)
    if shorter == NULL:
        return False
    f.waiting_bytes = f.waiting_bytes - d.command.size + shorter.size
    blob_release(d.command)
    d.command = shorter
    d.timeout_start_ns += waited_ms * NS_PER_MS
    return True


cdef int32_t prepare_delivery(Forwarder* f, Delivery* d) noexcept nogil:
    """Prepare a waiting command for the leader. Returns OK, or the code to refuse the command with."""
    if not d.flags & WAS_REQUEUED:
        return OK
    if is_too_old_to_resend(d):
        return OUTCOME_DROPPED
    if is_overtaken(f, d):
        return ERR_NOT_LEADER
    return <int32_t>OK if shorten_timeout(f, d) else <int32_t>ERR_MEMORY


cdef Delivery* next_waiting(Forwarder* f) noexcept nogil:
    """The first command that may go to the leader, or null. Refuses the commands at the front that fail `prepare_delivery`."""
    cdef Delivery* d
    cdef int32_t code
    while f.waiting_head != f.waiting.size:
        d = f.waiting.data[f.waiting_head]
        code = prepare_delivery(f, d)
        if code == OK:
            return d
        drop_first_waiting(f)
        refuse_delivery(d, code)
    return NULL


cdef void drop_first_waiting(Forwarder* f) noexcept nogil:
    f.waiting_bytes -= f.waiting.data[f.waiting_head].command.size
    f.waiting_head += 1
    if f.waiting_head == f.waiting.size:
        f.waiting.clear()
        f.waiting_head = 0
    elif f.waiting_head > 4096 and f.waiting_head * 2 > f.waiting.size:
        f.waiting.remove(0, f.waiting_head)
        f.waiting_head = 0


cdef void mark_dispatched(Forwarder* f, Delivery* d, DeliveryState to) noexcept nogil:
    change_state(d, DELIVERY_WAITING, to)
    d.term = f.term
    f.in_flight += 1
    if d.timeout_start_ns == 0:
        d.timeout_start_ns = f.pass_ns


cdef void propose_locally(Forwarder* f) noexcept nogil:
    """Propose all waiting commands as one append."""
    cdef size_t count = f.waiting.size - f.waiting_head
    cdef Delivery* d
    cdef Blob* request
    cdef Caller caller
    if not f.payloads.reserve(count) or not f.callers.reserve(count):
        return                                            # out of memory: a later pass tries again
    f.payloads.clear()
    f.callers.clear()
    caller.waiter = NULL
    while True:
        d = next_waiting(f)
        if d == NULL:
            break
        drop_first_waiting(f)
        if not caller_try_begin(&d.caller):
            refuse_delivery(d, OUTCOME_DROPPED)
            continue
        request = build_local_request(f, d)
        if request == NULL:
            refuse_delivery(d, ERR_MEMORY)
            continue
        mark_dispatched(f, d, DELIVERY_PROPOSED)
        caller.completion = &d.completion
        f.payloads.push(request)
        f.callers.push(caller)
    if f.payloads.size == 0:
        return
    if f.evaluator != NULL:
        propose_in_lanes(f.evaluator, f.payloads.data, f.callers.data, lane_of_caller, f.payloads.size, clock_now_ns())
    else:
        member_propose(f.member, f.payloads.data, f.callers.data, f.payloads.size, clock_now_ns())


cdef bint send_delivery(Forwarder* f, Delivery* d, uint64_t leader) noexcept nogil:
    """Send a command to the leader, and record it in a slot of `sent`. Returns False if nothing was sent."""
    cdef SendSlot empty
    cdef SendSlot* entry
    cdef NumberedHead head
    cdef uint32_t slot, head_size = sizeof(ForwardHead)
    memset(&empty, 0, sizeof(empty))
    if f.free_slots.size == 0:
        # `free_slots` and `sent` grow together, so that releasing a slot never allocates.
        if not f.free_slots.reserve(f.sent.size + 1) or not f.sent.push(empty):
            return False
        f.free_slots.push(<uint32_t>(f.sent.size - 1))
    slot = f.free_slots.data[f.free_slots.size - 1]
    entry = &f.sent.data[slot]
    head.forward.group = f.member.group
    head.forward.flags = FORWARD_HAS_FLAGS | (FORWARD_MAY_BLOCK if d.shorten_timeout != NULL else 0)
    head.forward.incarnation = f.incarnation
    head.forward.request_id = <uint64_t>(entry.generation + 1) << 32 | slot
    head.forward.term = f.term
    if d.flags & NUMBERED:
        if d.dedup.value == 0 and not numbers_assign(&f.dedup_numbers, &d.dedup, d.flags & REPEATABLE):
            return False
        head_size += write_dedup_header(f, d, head.dedup_header)
        # If no deduplication header was written, do not send: the command could be executed twice.
        if head_size == sizeof(ForwardHead):
            return False
    if not transport_send_data(
            f.transport, leader, DATA_FORWARD, <const char*>&head, head_size, d.command.bytes(), d.command.size):
        return False
    f.free_slots.size -= 1
    entry.generation += 1
    entry.delivery = d
    entry.deadline_ns = INT64_MAX if d.flags & REPEATABLE else f.pass_ns + ANSWER_TIMEOUT_NS
    entry.peer = leader
    entry.given_up = False
    f.sent_count += 1
    f.blocking_count += (d.flags & REPEATABLE) != 0
    gauge_add(&f.member.gauges.forwarded, 1)
    return True


cdef void send_to_leader(Forwarder* f, uint64_t leader) noexcept nogil:
    """Send waiting commands to the leader.

    The commands may fill only half of this host's send queue for that peer. The other half is kept for Raft's messages.
    """
    cdef PeerStatistics link
    cdef uint64_t available
    cdef Delivery* d
    if f.abandoned.size or not transport_peer_statistics(f.transport, leader, &link) or not link.connected:
        return
    available = f.transport.max_queued_bytes // 2
    available -= min(available, link.queued_bytes)
    while True:
        d = next_waiting(f)
        if d == NULL or (d.command.size > available and link.queued_bytes != 0):
            return
        if not caller_try_begin(&d.caller):
            drop_first_waiting(f)
            refuse_delivery(d, OUTCOME_DROPPED)
            continue
        if not send_delivery(f, d, leader):
            reset_caller_phase(d)
            return
        drop_first_waiting(f)
        mark_dispatched(f, d, DELIVERY_SENT)
        link.queued_bytes += d.command.size
        available -= min(available, <uint64_t>d.command.size)


cdef void refuse_matching(Forwarder* f, Vec[Delivery*]* list, size_t begin, int32_t code) noexcept nogil:
    """Refuse with `code`, and remove, some of the commands in `list` from position `begin` on.

    ERR_NOT_LEADER selects the commands that peers forwarded. OUTCOME_DROPPED selects the commands whose caller is gone.
    """
    cdef size_t i, kept = begin
    cdef Delivery* d
    for i in range(begin, list.size):
        d = list.data[i]
        if (d.flags & FROM_PEER) != 0 if code == ERR_NOT_LEADER else caller_gave_up(&d.caller):
            if d.state == DELIVERY_WAITING:
                f.waiting_bytes -= d.command.size
            refuse_delivery(d, code)
        else:
            list.data[kept] = d
            kept += 1
    list.size = kept
