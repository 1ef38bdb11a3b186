"""Waits for the answers to commands that were sent to another host, and handles the loss of those answers."""

from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.string cimport memcpy

from tenure._core.blob cimport blob_new
from tenure._core.compiled cimport clock_monotonic_ns
from tenure._host.group.compiled cimport OUTCOME_CLOSED, OUTCOME_FAILED, OUTCOME_OK, OUTCOME_UNKNOWN
from tenure._host.requests.forward_frames cimport ANSWER_EMPTY, DATA_GIVE_UP, AnswerHead, ForwardHead
from tenure._host.requests.repetition cimport REPEATABLE
from tenure._net.compiled cimport PeerStatistics, transport_peer_statistics, transport_send_data
from tenure._raft.types cimport ERR_NOT_LEADER, NO_MEMBER

cdef enum:
    # How long to wait for a disconnected peer's answers, which may already be in this host's sockets.
    DISCONNECT_GRACE_NS = 50_000_000


cdef void pause_sending(Forwarder* f, int64_t wait_ns) noexcept nogil:
    """Pause sending until the commands in flight have their outcomes, but for at most `wait_ns`.

    `try_resume_sending` then requeues the repeatable commands that still have no answer.
    """
    f.resend_at_ns = min(f.resend_at_ns, f.pass_ns + wait_ns)


cdef bint try_resume_sending(Forwarder* f) noexcept nogil:
    """End the pause that `pause_sending` began, if any, and requeue the repeatable commands that have no answer.

    Returns False while the commands in flight still have time to be answered.
    """
    cdef uint32_t slot
    if f.resend_at_ns == INT64_MAX:
        return True
    if f.in_flight and f.pass_ns < f.resend_at_ns:
        return False
    f.resend_at_ns = INT64_MAX
    for slot in range(<uint32_t>f.sent.size if f.sent_count else 0):
        if f.sent.data[slot].delivery != NULL and is_repeatable(f.sent.data[slot].delivery):
            abandon_send(f, slot)
    return True


cdef inline uint64_t request_id_of(const Forwarder* f, uint32_t slot) noexcept nogil:
    return <uint64_t>f.sent.data[slot].generation << 32 | slot


cdef bint send_give_up(Forwarder* f, uint64_t peer, uint64_t request_id) noexcept nogil:
    cdef ForwardHead head = ForwardHead(f.member.group, 0, f.incarnation, request_id, 0)
    cdef PeerStatistics link
    return (
        transport_peer_statistics(f.transport, peer, &link) and link.connected
        and transport_send_data(f.transport, peer, DATA_GIVE_UP, <const char*>&head, sizeof(head), NULL, 0))


cdef void abandon_send(Forwarder* f, uint32_t slot) noexcept nogil:
    """Stop waiting for the answer to a send. The command is then resent, or ends with an unknown outcome."""
    cdef const SendSlot* entry = &f.sent.data[slot]
    if entry.delivery.shorten_timeout != NULL:
        f.abandoned.push(AbandonedSend(entry.peer, request_id_of(f, slot)))
    complete_send(f, slot, OUTCOME_UNKNOWN, 0, 0, 0, NULL)


cdef void cancel_abandoned_sends(Forwarder* f) noexcept nogil:
    cdef size_t count = 0
    while count < f.abandoned.size and send_give_up(f, f.abandoned.data[count].peer, f.abandoned.data[count].request_id):
        count += 1
    if count:
        f.abandoned.remove(0, count)


cdef void complete_send(
        Forwarder* f, uint32_t slot, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil:
    cdef Delivery* d = f.sent.data[slot].delivery
    assert_state(d, DELIVERY_SENT)
    f.sent.data[slot].delivery = NULL
    f.sent_count -= 1
    f.blocking_count -= (d.flags & REPEATABLE) != 0
    f.free_slots.push(slot)
    handle_delivery_outcome(d, code, index, term, leader, value)


cdef void forwarder_on_answer(Forwarder* f, const char* bytes, uint32_t size) noexcept nogil:
    cdef AnswerHead head
    cdef uint32_t slot
    cdef Blob* value = NULL
    if size < sizeof(head):
        return
    memcpy(&head, bytes, sizeof(head))
    slot = <uint32_t>head.request_id
    if (
        head.incarnation != f.incarnation or slot >= f.sent.size or f.sent.data[slot].delivery == NULL
        or f.sent.data[slot].generation != head.request_id >> 32
    ):
        return                                            # a late answer to a send that was abandoned
    if size > sizeof(head) or head.code == ANSWER_EMPTY:
        value = blob_new(bytes + sizeof(head), size - <uint32_t>sizeof(head))
        if value == NULL:
            head.code = OUTCOME_UNKNOWN                   # the command was executed, but its result is lost
        elif head.code == ANSWER_EMPTY:
            head.code = OUTCOME_OK
    if head.code == OUTCOME_CLOSED or head.code == OUTCOME_FAILED:
        # The leader has stopped without executing the command. This member is running, and can ask the next leader.
        head.code, head.leader = ERR_NOT_LEADER, NO_MEMBER
    if head.code == OUTCOME_UNKNOWN and is_repeatable(f.sent.data[slot].delivery):
        pause_sending(f, DISCONNECT_GRACE_NS)
    complete_send(f, slot, head.code, head.index, head.term, head.leader, value)


cdef void handle_frame_loss(Forwarder* f, uint64_t peer, int64_t wait_ns) noexcept nogil:
    """Handle a possible loss of frames to or from this peer.

    Repeatable commands that have no answer after `wait_ns` are resent. Other commands get DISCONNECT_GRACE_NS for their
    answers.
    """
    cdef SendSlot* entry
    cdef size_t i
    f.pass_ns = max(f.pass_ns, clock_monotonic_ns())      # the loop may have slept since its last pass
    for i in range(f.sent.size if f.sent_count else 0):
        entry = &f.sent.data[i]
        if entry.delivery == NULL or entry.peer != peer:
            continue
        if is_repeatable(entry.delivery):
            pause_sending(f, wait_ns)
        else:
            entry.deadline_ns = min(entry.deadline_ns, f.pass_ns + DISCONNECT_GRACE_NS)


cdef void forwarder_commands_lost(Forwarder* f, uint64_t peer) noexcept nogil:
    handle_frame_loss(f, peer, DISCONNECT_GRACE_NS)


cdef void forwarder_answers_lost(Forwarder* f, uint64_t peer) noexcept nogil:
    """Requeue the unanswered repeatable commands at once, if any was sent to `peer`.

    Waiting would let answers on the peer's new connection overtake the answers that were lost with the old one.
    """
    handle_frame_loss(f, peer, 0)
    try_resume_sending(f)
