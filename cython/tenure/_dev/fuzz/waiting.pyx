"""Target `waiting`: offers requests to a leader beside turns, claims and leases, and retries those that wait, as a host does.

A request is woken only while it waits, and never overtakes an earlier command of its connection. Once turns and leases have
ended, requests wait only if a claim is left. A follower that applies the entries must match the leader.

Each step of the input is a byte with its kind, a lane and flags, and a byte with its argument:

    STEP_REQUEST    as many bytes as the argument says: a commit, which may be hurried; a lock request; a step of a
                    transaction over groups; or a withdrawal
    STEP_TIME       ten times the argument passes, in milliseconds
    STEP_GIVE_UP    the caller of that waiting request gives up
    the others      a Redis command, on keys that the argument chooses

`accepted` counts the requests that have had to wait. Thread-safe.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memset
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.evaluation cimport EVALUATION_BLOCKED, EVALUATION_PAUSED
from tenure._core.literals cimport append_literal
from tenure._core.vec cimport Vec
from tenure._store.compiled cimport (
    DEDUP_LANGUAGE_BYTE, LANGUAGE_HURRIED, LANGUAGE_LOCK, LANGUAGE_TRANSACTION, LANGUAGE_TWO_PHASE, LANGUAGE_WITHDRAWAL,
    lane_request_number, pad_varint,
)
from tenure._store.state.compiled cimport LEVEL_CLIENT_LEASES, has_claims, store_become_leader, store_new, store_release
from tenure._store.tree.compiled cimport put_varint

cdef enum:
    STEP_REQUEST = 0
    STEP_SET = 1
    STEP_MGET = 2
    STEP_PUSH = 3
    STEP_POP = 4
    STEP_FLUSH = 5
    STEP_TIME = 6
    STEP_GIVE_UP = 7

cdef enum:
    STEP_KIND_MASK = 7
    STEP_LANE_SHIFT = 3         # two bits; lane 0 has no order
    STEP_IS_NUMBERED = 32
    STEP_NEVER_WAITS = 64       # these two pad the numbers of a numbered request
    STEP_IS_RETRY = 128

cdef enum:
    NO_LANE = 0xFFFF
    LONGEST_TURN_MS = 2000

cdef struct OfferedRequest:
    uint64_t waiter_id
    uint8_t lane
    bint may_block              # it can also wait for a list or a lock, and then the rest of its lane passes
    Vec[char] bytes

cdef struct WaitingRun:
    StorePair pair
    int64_t now_ms
    uint64_t offered
    Vec[OfferedRequest] waiting  # in order of arrival
    Vec[char] answer


cdef void append_small_key(Vec[char]* out, uint8_t choice) noexcept nogil:
    out.push(1)
    out.push(<char>(c"i" + choice % 4))


cdef void append_redis_command(Vec[char]* out, uint8_t kind, uint8_t choice) noexcept nogil:
    append_literal(out, b"\1\3")
    out.push(0)                 # the database
    if kind == STEP_FLUSH:
        append_literal(out, b"\1\7FLUSHDB")
        return
    if kind == STEP_SET:
        append_literal(out, b"\3\3SET")
    elif kind == STEP_MGET:
        append_literal(out, b"\3\4MGET")
    elif kind == STEP_PUSH:
        append_literal(out, b"\3\5RPUSH")
    else:
        append_literal(out, b"\3\5BLPOP")
    append_small_key(out, choice)
    if kind == STEP_POP:
        append_literal(out, b"\0011")
    else:
        append_small_key(out, choice >> 2)


cdef void append_request_number(Vec[char]* out, uint64_t number, uint8_t step) noexcept nogil:
    cdef uint64_t session = 7
    if not out.reserve(64):
        return
    out.put_byte(DEDUP_LANGUAGE_BYTE)
    out.put(&session, sizeof(session))
    put_varint(out, number)
    if step & STEP_NEVER_WAITS:
        pad_varint(out)
    put_varint(out, 0)
    if step & STEP_IS_RETRY:
        pad_varint(out)


cdef void forget_request(WaitingRun* run, size_t at) noexcept nogil:
    run.waiting.data[at].bytes.release()
    run.waiting.remove(at)


cdef const char* evaluate_offered(WaitingRun* run, size_t at) noexcept nogil:
    cdef const OfferedRequest* one = &run.waiting.data[at]
    cdef size_t i
    run.answer.clear()
    cdef int code = evaluation.evaluate(
        run.pair.leader, one.waiter_id, one.bytes.data, <uint32_t>one.bytes.size, run.now_ms, &run.answer)
    if code == EVALUATION_PAUSED:
        return b"a short request pauses"
    if code == EVALUATION_BLOCKED:
        return NULL
    for i in range(at if one.lane and not one.may_block else 0):
        if run.waiting.data[i].lane == one.lane and not run.waiting.data[i].may_block:
            return b"a command overtakes an earlier one of its connection"
    forget_request(run, at)
    return NULL


cdef const char* retry_woken(WaitingRun* run) noexcept nogil:
    cdef const char* violation = NULL
    cdef uint64_t waiter_id
    cdef size_t at
    while violation == NULL:
        waiter_id = evaluation.next_woken_waiter_id(run.pair.leader, run.now_ms)
        if waiter_id == 0:
            break
        at = 0
        while at < run.waiting.size and run.waiting.data[at].waiter_id != waiter_id:
            at += 1
        if at == run.waiting.size:
            return b"a request is woken that does not wait"
        violation = evaluate_offered(run, at)
    if violation == NULL and run.pair.leader.head.blocked.waiters.size != run.waiting.size:
        return b"the store has lost count of the waiting requests"
    return violation if violation != NULL else commit(&run.pair)


cdef const char* offer_request(
        WaitingRun* run, uint8_t step, uint8_t argument, Cursor* steps, uint64_t* accepted) noexcept nogil:
    cdef uint8_t kind = step & STEP_KIND_MASK
    cdef size_t size = min(<size_t>argument, bytes_left(steps)), count = run.waiting.size
    cdef const char* request = steps.at
    cdef OfferedRequest one
    if kind == STEP_REQUEST:
        steps.at += size
        if size == 0 or not (
                request[0] in (LANGUAGE_TRANSACTION, LANGUAGE_LOCK, LANGUAGE_TWO_PHASE, LANGUAGE_WITHDRAWAL)
                or (size > 1 and request[0] == LANGUAGE_HURRIED and request[1] == LANGUAGE_TRANSACTION)):
            return NULL
    memset(&one, 0, sizeof(one))
    run.offered += 1
    one.lane = step >> STEP_LANE_SHIFT & 3
    one.waiter_id = lane_request_number(run.offered, <uint64_t>one.lane if one.lane else <uint64_t>NO_LANE)
    one.may_block = kind == STEP_POP or (kind == STEP_REQUEST and request[0] == LANGUAGE_LOCK)
    if step & STEP_IS_NUMBERED:
        append_request_number(&one.bytes, run.offered, step)
    if kind == STEP_REQUEST:
        one.bytes.append(request, size)
    else:
        append_redis_command(&one.bytes, kind, argument)
    if not run.waiting.push(one):
        one.bytes.release()
        return NULL
    cdef const char* violation = evaluate_offered(run, count)
    accepted[0] += run.waiting.size > count
    return violation


cdef void pass_time(WaitingRun* run, int64_t duration_ms) noexcept nogil:
    run.now_ms += duration_ms
    run.pair.leader.client_leases.simulated_ns.store(run.now_ms * 1_000_000, memory_order_relaxed)      # relaxed: one thread


cdef const char* run_waiting_steps(WaitingRun* run, Cursor* steps, uint64_t* accepted) noexcept nogil:
    cdef const char* violation = NULL
    cdef uint8_t step, argument
    while violation == NULL and bytes_left(steps):
        step = read_u8(steps)
        argument = read_u8(steps)
        if step & STEP_KIND_MASK == STEP_TIME:
            pass_time(run, 10 * argument)
        elif step & STEP_KIND_MASK != STEP_GIVE_UP:
            violation = offer_request(run, step, argument, steps, accepted)
        elif argument < run.waiting.size:
            evaluation.cancel_blocked(run.pair.leader, run.waiting.data[argument].waiter_id)
            forget_request(run, argument)
        if violation == NULL:
            violation = retry_woken(run)
    return violation


cdef const char* outwait_turns(WaitingRun* run) noexcept nogil:
    pass_time(run, LONGEST_TURN_MS)
    cdef const char* violation = retry_woken(run)
    if violation == NULL and run.pair.leader.head.blocked.held_count and not has_claims(&run.pair.leader.versions.head):
        return b"a request waits for nothing"
    return violation


cdef const char* fuzz_waiting(const char* data, size_t size, uint64_t* accepted) noexcept nogil:
    cdef const char* violation = NULL
    cdef Cursor steps = Cursor(data, data + size)
    cdef WaitingRun run
    memset(&run, 0, sizeof(run))
    run.pair = StorePair(store_new(0), store_new(0), 0)
    if run.pair.leader != NULL and run.pair.follower != NULL:
        store_become_leader(run.pair.leader, 1, 0)
        run.pair.leader.head.max_effect_kind = LEVEL_CLIENT_LEASES
        run.pair.leader.head.max_value_size = 4096
        run.pair.leader.client_leases.are_allowed = True
        pass_time(&run, 1000)
        violation = run_waiting_steps(&run, &steps, accepted)
        if violation == NULL:
            violation = outwait_turns(&run)
    while run.waiting.size:
        forget_request(&run, run.waiting.size - 1)
    run.waiting.release()
    run.answer.release()
    store_release(run.pair.leader)
    store_release(run.pair.follower)
    return violation
