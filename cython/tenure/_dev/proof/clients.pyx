"""Simulated clients. Each calls, waits for the answer or its timeout, pauses, and calls again.

Keys change each epoch, so that each key's history stays short enough for the checker. All clients move to fresh keys after
`epoch_operations` operations, or after `epoch_unknown` writes per key with unknown outcome. A written value is the number of
its operation, so values are unique.

A client may retry an unanswered write on any member, in the same session, until the write succeeds. If the attempts run out,
the outcome is unknown. A refusal applies only to one attempt. A write may be delayed on its way, so that it arrives after its
retry, or after the client's next operations.

All choices of a request are drawn at once, and recorded as a `ClientCall`. In a replay, each recorded call has a client of
its own.

Each client has at most one outstanding operation, and follows the last leader hint that it received.
"""

from libc.stdint cimport int32_t, int64_t, uint8_t, uint64_t
from libc.string cimport memset

from tenure._dev.proof.world cimport (
    COUNT_RETRIES, EV_NEXT_CALL, EV_REPLAY_CALL, EV_REPLY, EV_REQUEST, EV_TIMEOUT, OP_CAS, OP_DEL, OP_GET, OP_INCR, OP_SET,
    STATUS_FAIL, STATUS_OK, STATUS_UNKNOWN, STREAM_OPERATION, VIA_LEASE, VIA_LOG, VIA_READ_INDEX, Client, ClientCall, Event,
    HistoryRow, Register, World, absent_value, count, random_below, random_between, random_chance, seed_stream,
    world_schedule,
)


cdef void on_client_event(World* w, Event* event) noexcept nogil:
    """Handles EV_NEXT_CALL, EV_REPLAY_CALL, EV_REPLY and EV_TIMEOUT."""
    if event.kind == EV_NEXT_CALL:
        start_next_call(w, event.member)
    elif event.kind == EV_REPLAY_CALL:
        issue_call(w, event.member, &w.calls.data[event.a])
    elif event.kind == EV_REPLY:
        on_client_reply(w, event.member, event)
    elif event.kind == EV_TIMEOUT:
        on_client_timeout(w, event.member)


cdef void clients_begin(World* w) noexcept nogil:
    """Schedules the next call of every idle client. In a replay, schedules every recorded call."""
    cdef int32_t at
    if w.replaying:
        for at in range(<int32_t>w.calls.size):
            world_schedule(w, w.calls.data[at].at_ns, EV_REPLAY_CALL, at).a = at
        return
    for at in range(<int32_t>w.clients.size):
        if w.clients.data[at].operation == 0 and not w.clients.data[at].call_scheduled:
            schedule_next_call(w, at, 0)


cdef Register* get_or_add_hint(World* w, int64_t key) noexcept nogil:
    cdef Register none
    memset(&none, 0, sizeof(none))
    while w.hints.size <= <size_t>key:
        if not w.hints.push(none):
            w.no_memory = True
            return NULL
    return &w.hints.data[key]


cdef void choose_operation(World* w, uint64_t* rng, ClientCall* call, bint reader) noexcept nogil:
    cdef int64_t draw
    cdef Register* hint
    if (w.epoch_operations_begun >= w.profile.epoch_operations
            or (w.profile.epoch_unknown > 0 and w.epoch_unknown >= w.profile.epoch_unknown * w.profile.keys)):
        w.epoch += 1
        w.epoch_operations_begun = w.epoch_unknown = 0
    w.epoch_operations_begun += 1
    call.key = w.epoch * w.profile.keys + random_below(rng, w.profile.keys)
    call.via = VIA_LOG
    if reader or random_below(rng, 100) < w.profile.read_percent:
        call.kind = OP_GET
        # A reader that waits for a quorum cannot observe a lease expiring.
        call.via = VIA_READ_INDEX
        if reader or random_below(rng, 100) < w.profile.lease_read_percent:
            call.via = VIA_LEASE
        if w.profile.store and random_below(rng, 3) == 0:
            call.via = VIA_LOG          # the evaluator handles this read among concurrent writes
        return
    call.value = call.id
    draw = random_below(rng, 10)
    if draw < 6:
        call.kind = OP_SET
    elif draw < 7:
        call.kind = OP_INCR
    elif draw < 9 and w.profile.store:
        call.kind = OP_INCR
    elif draw < 9:
        call.kind = OP_CAS
        hint = get_or_add_hint(w, call.key)
        call.expected = hint.value if hint != NULL and hint.present else absent_value()
    else:
        call.kind = OP_DEL


cdef bint choose_call(World* w, Client* client, bint reader, ClientCall* call) noexcept nogil:
    """Choose this client's next request and target. False if the user's workload raised an exception."""
    cdef HistoryRow row
    cdef uint64_t* rng = &client.rng
    if w.machines.context == NULL:
        choose_operation(w, rng, call, reader)
    else:
        memset(&row, 0, sizeof(row))
        if not w.machines.choose(w.machines.context, call.id, call.client, &row):
            return False
        call.kind = row.kind
        call.value = call.id    # lets the user's code identify the request, also in a replay
        call.via = VIA_LOG
        if row.kind == OP_GET:
            call.via = VIA_LEASE if random_below(rng, 100) < w.profile.lease_read_percent else VIA_READ_INDEX
    call.target = client.target
    # Readers rarely switch members, because their purpose is to query a leader until the very end of its lease.
    if random_below(rng, 4000) < w.profile.stray_percent * (1 if reader else 40):
        call.target = <int32_t>random_below(rng, w.count)
    if (call.kind != OP_GET and client.last_write_member != 0 and w.count > 1
            and random_below(rng, 100) < w.profile.probe_percent):
        call.target = (client.last_write_member + <int32_t>random_below(rng, w.count - 1)) % w.count  # any other member
    call.deadline_ns = w.now_ns + draw_timeout_ns(w, rng)
    return True


cdef int64_t draw_timeout_ns(const World* w, uint64_t* rng) noexcept nogil:
    return random_between(rng, w.profile.client_timeout_ns // 4, w.profile.client_timeout_ns)


cdef void start_next_call(World* w, int32_t at) noexcept nogil:
    cdef Client* client = &w.clients.data[at]
    cdef ClientCall call
    client.call_scheduled = False
    if <int64_t>w.history.size >= w.operations_wanted:
        return
    memset(&call, 0, sizeof(call))
    call.id = <int64_t>w.history.size + 1
    call.client = client.history_id
    call.at_ns = w.now_ns
    if not choose_call(w, client, at < w.profile.readers, &call):
        w.stopped = True
        return
    if w.recording and not w.calls.push(call):
        w.no_memory = True
    issue_call(w, at, &call)


cdef void issue_call(World* w, int32_t at, const ClientCall* call) noexcept nogil:
    cdef Client* client = &w.clients.data[at]
    cdef int64_t operation = operation_open(w, at, seed_stream(w, STREAM_OPERATION, <uint64_t>call.id))
    cdef HistoryRow* row
    if operation == 0:
        return
    row = &w.history.data[operation - 1]
    row.kind = call.kind
    row.key = call.key
    row.value = call.value
    row.expected = call.expected
    row.via = call.via
    send_request(w, operation, call.target)
    client.deadline_ns = call.deadline_ns
    arm_timeout(w, at)


cdef void send_request(World* w, int64_t operation, int32_t target) noexcept nogil:
    cdef HistoryRow* row = &w.history.data[operation - 1]
    cdef int64_t delay_ns = random_below(&row.rng, w.profile.client_delay_max_ns)
    cdef Event* event
    if row.kind != OP_GET and random_chance(&row.rng, w.profile.request_hold_ppm):
        delay_ns += random_below(&row.rng, w.profile.hold_max_ns)
    event = world_schedule(w, w.now_ns + delay_ns, EV_REQUEST, target)
    event.a = operation
    event.attempt = <uint8_t>w.clients.data[row.client].attempts


cdef void arm_timeout(World* w, int32_t at) noexcept nogil:
    """Arm the client's timer, unless it will already fire by the deadline."""
    cdef Client* client = &w.clients.data[at]
    if client.timer_due_ns == 0 or client.timer_due_ns > client.deadline_ns:
        client.timer_due_ns = client.deadline_ns
        world_schedule(w, client.deadline_ns, EV_TIMEOUT, at)


cdef void schedule_next_call(World* w, int32_t at, int64_t least_ns) noexcept nogil:
    cdef Client* client = &w.clients.data[at]
    cdef int64_t most = w.profile.think_max_ns if at < w.profile.readers else w.profile.writer_think_max_ns
    if w.replaying:
        return
    client.call_scheduled = True
    world_schedule(w, w.now_ns + least_ns + random_below(&client.rng, most), EV_NEXT_CALL, at)


cdef void on_client_reply(World* w, int32_t at, const Event* event) noexcept nogil:
    cdef Client* client = &w.clients.data[at]
    cdef const HistoryRow* row
    cdef Register* hint
    if event.attempt != 0 and client.operation == event.a and event.attempt != <uint8_t>client.attempts:
        return      # a client accepts only the answer to its last attempt (_store/deduplication.pxd)
    if event.status != STATUS_OK and client.operation == event.a and client.attempts > 1:
        return      # an earlier attempt may still take effect: wait, and try again
    if not operation_finish(w, at, event.a, event.status, event.b):
        return
    row = &w.history.data[event.a - 1]
    if event.status == STATUS_OK and row.kind == OP_GET and w.machines.context == NULL:
        hint = get_or_add_hint(w, row.key)
        if hint != NULL:
            hint.present = event.b != absent_value()
            hint.value = event.b
    if at < w.profile.readers and w.profile.grants_wanted_ns:   # with grants, readers are spread over all members
        if event.status != STATUS_OK:
            client.target = <int32_t>random_below(&client.rng, w.count)
    elif event.status != STATUS_OK or (at < w.profile.readers and row.via == VIA_READ_INDEX):
        if event.incarnation != 0:
            client.target = <int32_t>event.incarnation - 1      # follow the leader hint
        elif event.status != STATUS_OK:
            client.target = <int32_t>random_below(&client.rng, w.count)
    elif row.kind != OP_GET:
        client.last_write_member = <int32_t>row.member
    # a refused client waits before it tries again
    schedule_next_call(w, at, w.profile.refused_wait_ns if event.status == STATUS_FAIL else 0)


cdef bint retry_operation(World* w, int32_t at) noexcept nogil:
    cdef Client* client = &w.clients.data[at]
    cdef HistoryRow* row = &w.history.data[client.operation - 1]
    if row.kind == OP_GET or client.attempts >= w.profile.max_attempts:
        return False
    if client.attempts == 1 and random_below(&row.rng, 100) >= w.profile.retry_percent:
        return False
    count(w, COUNT_RETRIES)
    client.attempts += 1
    client.target = <int32_t>random_below(&row.rng, w.count)
    send_request(w, client.operation, client.target)
    client.deadline_ns = w.now_ns + draw_timeout_ns(w, &row.rng)
    arm_timeout(w, at)
    return True


cdef void on_client_timeout(World* w, int32_t at) noexcept nogil:
    cdef Client* client = &w.clients.data[at]
    cdef int64_t operation = client.operation
    if client.timer_due_ns <= w.now_ns:
        client.timer_due_ns = 0
    if operation == 0:
        return
    if w.now_ns < client.deadline_ns:
        arm_timeout(w, at)
        return
    if retry_operation(w, at):
        return
    client.target = <int32_t>random_below(&client.rng, w.count)
    if operation_finish(w, at, operation, STATUS_FAIL if w.history.data[operation - 1].kind == OP_GET else STATUS_UNKNOWN, 0):
        schedule_next_call(w, at, 0)
