"""The simulated network. A message's faults (`MessageFault`) are drawn when it is sent, and random delays reorder messages.
A held message arrives seconds later. Each direction of a link can be blocked, which drops all messages, or slowed.

A message's random draws depend only on its link and its sequence number on that link. A replay applies only recorded faults.
Each one hits the first message of the recorded type sent on that link at or after the recorded time, so it still hits the
same message when the replay omits others.
"""

from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.string cimport memset

from tenure._dev.proof.monitor cimport monitor_send
from tenure._dev.proof.raft.types cimport MSG_TIMEOUT_NOW, MSG_VOTE_RESP, Message, message_release
from tenure._dev.proof.world cimport (
    COUNT_DROPPED, COUNT_DUPLICATED, COUNT_HELD, COUNT_MESSAGES, EV_DELIVER, MAX_SIM_MEMBERS, MESSAGE_FAULT_DROP,
    MESSAGE_FAULT_DUPLICATE, MESSAGE_FAULT_HOLD, MESSAGE_TYPES, STREAM_LINK, TRACE_SEND, Event, Member, MessageFault, World,
    count, message_copy, message_move_to_heap, random_below, random_between, random_chance, seed_stream, world_schedule,
    world_trace_message,
)


cdef void schedule_delivery(World* w, int32_t to, Message* message, int64_t delay, uint64_t number) noexcept nogil:
    cdef Event* event
    if message == NULL:
        w.no_memory = True
        return
    event = world_schedule(w, w.now_ns + delay, EV_DELIVER, to)
    event.message = message
    event.a = <int64_t>number


cdef void network_index_faults(World* w) noexcept nogil:
    """Index a replay's recorded message faults. `World.message_faults` must be filled and sorted."""
    cdef int32_t i, position = <int32_t>w.message_faults.size
    cdef const MessageFault* fault
    for i in range(MAX_SIM_MEMBERS * MAX_SIM_MEMBERS * MESSAGE_TYPES):
        (&w.next_message_fault[0][0][0])[i] = position
    while position > 0:
        position -= 1
        fault = &w.message_faults.data[position]
        w.next_message_fault[fault.from_][fault.to][fault.type] = position


cdef bint replay_message_fault(World* w, int32_t from_, int32_t to, const Message* message, MessageFault* fault) noexcept nogil:
    cdef int32_t* position = &w.next_message_fault[from_][to][message.type]
    cdef const MessageFault* next
    if <size_t>position[0] >= w.message_faults.size:
        return False
    next = &w.message_faults.data[position[0]]
    if next.from_ != from_ or next.to != to or next.type != message.type or next.at_ns > w.now_ns:
        return False
    if next.at_ns == w.now_ns and next.nth > w.sent_at_same_time[from_][to][message.type]:
        return False
    position[0] += 1
    fault[0] = next[0]
    return True


cdef bint draw_message_fault(
        World* w, int32_t from_, int32_t to, const Message* message, uint64_t* rng, MessageFault* fault) noexcept nogil:
    cdef bint held
    if w.faults_paused:
        return False
    held = random_chance(rng, w.profile.hold_ppm)
    fault.held_ns = random_below(rng, w.profile.hold_max_ns)
    if random_chance(rng, w.profile.drop_ppm):
        fault.what += MESSAGE_FAULT_DROP
    if random_chance(rng, w.profile.duplicate_ppm):
        fault.what += MESSAGE_FAULT_DUPLICATE
    if message.type == MSG_TIMEOUT_NOW:
        held = held or random_below(rng, 100) < w.profile.hold_timeout_now_percent
    elif message.type == MSG_VOTE_RESP:
        held = held or random_below(rng, 100) < w.profile.hold_vote_percent
    if held:
        fault.what += MESSAGE_FAULT_HOLD
    if fault.what == 0:
        return False
    if w.recording:
        fault.at_ns = w.now_ns
        fault.nth = w.sent_at_same_time[from_][to][message.type]
        fault.type = message.type
        fault.from_ = from_
        fault.to = to
        if not w.message_faults.push(fault[0]):
            w.no_memory = True
    return True


cdef void network_send(World* w, Member* m, Message* message) noexcept nogil:
    """Takes ownership of the message's buffers."""
    cdef int32_t to = <int32_t>message.to - 1
    cdef uint64_t number, rng
    cdef int64_t delay, again
    cdef MessageFault fault
    count(w, COUNT_MESSAGES)
    world_trace_message(w, TRACE_SEND, m, message)
    monitor_send(w, m, message)
    if to < 0 or to >= w.count or to == m.at:
        count(w, COUNT_DROPPED)
        message_release(message)
        return
    w.sent[m.at][to] += 1
    if w.last_sent_ns[m.at][to][message.type] == w.now_ns:
        w.sent_at_same_time[m.at][to][message.type] += 1
    else:
        w.last_sent_ns[m.at][to][message.type] = w.now_ns
        w.sent_at_same_time[m.at][to][message.type] = 0
    number = w.sent[m.at][to]
    rng = seed_stream(w, STREAM_LINK, (number * MAX_SIM_MEMBERS + <uint64_t>m.at) * MAX_SIM_MEMBERS + <uint64_t>to)
    delay = random_between(&rng, w.profile.delay_min_ns, w.profile.delay_max_ns)
    again = random_between(&rng, w.profile.delay_min_ns, w.profile.delay_max_ns)
    memset(&fault, 0, sizeof(fault))
    if w.replaying:
        replay_message_fault(w, m.at, to, message, &fault)
    else:
        draw_message_fault(w, m.at, to, message, &rng, &fault)
    if fault.what & MESSAGE_FAULT_DROP or network_is_blocked(w, m.at, to):
        count(w, COUNT_DROPPED)
        message_release(message)
        return
    if message.entries.size and w.now_ns < w.throttled_until_ns[m.at][to]:
        network_slow_link(w, m.at, to, max(w.now_ns, w.slow_until_ns[m.at][to]) + w.append_ns[m.at][to])
    delay += max(<int64_t>0, w.slow_until_ns[m.at][to] - w.now_ns)
    again += max(<int64_t>0, w.slow_until_ns[m.at][to] - w.now_ns)
    if fault.what & MESSAGE_FAULT_HOLD:
        count(w, COUNT_HELD)
        delay += fault.held_ns
    if fault.what & MESSAGE_FAULT_DUPLICATE:
        count(w, COUNT_DUPLICATED)
        schedule_delivery(w, to, message_copy(message), again, number)
    schedule_delivery(w, to, message_move_to_heap(message), delay, number)


cdef bint network_is_blocked(const World* w, int32_t from_, int32_t to) noexcept nogil:
    return w.blocked_from_ns[from_][to] <= w.now_ns < w.blocked_until_ns[from_][to]


cdef void network_slow_link(World* w, int32_t from_, int32_t to, int64_t until_ns) noexcept nogil:
    """Delay messages in this direction until `until_ns`, as if behind a large frame."""
    if from_ != to:
        w.slow_until_ns[from_][to] = max(w.slow_until_ns[from_][to], until_ns)


cdef void network_throttle(World* w, int32_t from_, int32_t to, int64_t append_ns, int64_t until_ns) noexcept nogil:
    """Until `until_ns`, each non-empty append occupies the link for `append_ns`."""
    w.append_ns[from_][to] = append_ns
    w.throttled_until_ns[from_][to] = until_ns


cdef void network_drop_queued(World* w, const Member* m) noexcept nogil:
    """Drop the member's undelivered messages, as a host does by reconnecting."""
    cdef int32_t to
    for to in range(w.count):
        w.discard_up_to[m.at][to] = w.sent[m.at][to]
        if w.append_ns[m.at][to]:       # keep delays that were injected directly by a fault
            w.slow_until_ns[m.at][to] = 0


cdef bint network_is_progressing(const World* w, int32_t from_, int32_t to) noexcept nogil:
    """Whether a slow frame is still arriving. As with a buffering proxy, the sender may already be dead."""
    return w.now_ns < w.slow_until_ns[from_][to] and not network_is_blocked(w, from_, to)


cdef void network_block(World* w, int32_t from_, int32_t to, int64_t from_ns, int64_t until_ns) noexcept nogil:
    if from_ == to or until_ns <= w.blocked_until_ns[from_][to]:
        return
    if w.now_ns >= w.blocked_until_ns[from_][to] or from_ns < w.blocked_from_ns[from_][to]:
        w.blocked_from_ns[from_][to] = from_ns
    w.blocked_until_ns[from_][to] = until_ns
