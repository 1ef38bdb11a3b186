"""A simulated member that runs the real store and the real evaluator, instead of the registers.

Each client write becomes one atomic write of several commands. The number from the history is written to a string, a hash and a
sorted set, and is appended to a list, a set and a stream. A read fetches the string, the hash and the sorted set. The three
must agree, because an atomic write is seen as a whole or not at all.
"""

from libc.stdint cimport UINT64_MAX, int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdio cimport snprintf
from libc.stdlib cimport calloc, free, strtoll
from libc.string cimport memset

from tenure._core.blob cimport Blob, blob_new, blob_release
from tenure._core.compiled cimport MACHINE_END, MACHINE_OK, StateMachine
from tenure._core.evaluation cimport REPORTED_ALL
from tenure._core.literals cimport append_literal
from tenure._core.vec cimport Vec
from tenure._dev.proof.evaluator cimport (
    Evaluator, evaluator_free, evaluator_new, evaluator_propose, evaluator_step, evaluator_tick,
)
from tenure._dev.proof.monitor cimport record_violation
from tenure._dev.proof.raft.guards cimport GUARD_MARK_RETRY, GUARD_ONCE, guard_on
from tenure._dev.proof.raft.types cimport ENTRY_NORMAL, OK, Entry, ReadState
from tenure._dev.proof.stage cimport (
    OUTCOME_OK, OUTCOME_UNKNOWN, Member as Stage, stage_abandon_pending, stage_answer, stage_on_read_state,
    stage_resolve_proposals, stage_set,
)
from tenure._dev.proof.wall_clocks cimport check_group_time
from tenure._dev.proof.world cimport (
    OP_DEL, OP_GET, OP_INCR, STATUS_FAIL, STATUS_OK, STATUS_UNKNOWN, VIOLATION_PARTIAL_WRITE, VIOLATION_STATE_MACHINE,
    HistoryRow, Member, World, absent_value, random_below,
)
from tenure._host.state.compiled cimport PHASE_BEGUN, Caller, Completion
from tenure._host.state.gauges cimport gauges_free, gauges_new
from tenure._net.compiled cimport emit_raw
from tenure._redis.commands.compiled cimport put_command_part, transaction_new
from tenure._redis.compiled cimport Call, check_request, execute_read
from tenure._store.compiled cimport KeyValueMachine, dedup_request_new
from tenure._store.state.compiled cimport Store
from tenure._store.tree.compiled cimport Key, Root, tree_count, versions_pin, versions_unpin
from tenure._store.views.compiled cimport Journal, journal_release, journal_retain

import tenure._redis.commands.compiled  # no-cython-lint: the import registers these requests with the store

cdef enum:
    SLOW_STEP_NS = 300_000          # time per clock read, to make a pass end early
    DUMP_BYTES = 1 << 16
    MAX_STEPS = 1000
    TTL_DATABASE = 1                # the database of keys with a TTL

cdef struct Decider:
    Stage stage
    Evaluator* evaluator
    Journal* journal

cdef struct DeciderRequest:
    # An operation that was handed to the evaluator.
    Completion completion           # must be first: the callback casts it to this struct
    World* world
    Member* member
    int64_t operation
    uint8_t attempt


cdef inline Decider* decider_of(const Member* m) noexcept nogil:
    return <Decider*>m.decider


cdef StateMachine new_machine(Journal** journal) noexcept:
    cdef StateMachine none
    cdef KeyValueMachine machine
    memset(&none, 0, sizeof(none))
    try:
        machine = KeyValueMachine()
        journal_retain(machine.journal)
        journal[0] = machine.journal
        return machine.take()
    except MemoryError:
        return none


cdef bint decider_begin(World* w, Member* m) noexcept nogil:
    """Create an empty store for a starting process. False if out of memory."""
    cdef Decider* d
    decider_end(w, m)               # frees the store of a process that failed to start
    d = <Decider*>calloc(1, sizeof(Decider))
    if d == NULL:
        return False
    m.decider = d
    d.stage.lease = m
    d.stage.applied = w
    d.stage.gauges = gauges_new()
    with gil:
        d.stage.machine = new_machine(&d.journal)
    if d.stage.machine.self == NULL or d.stage.gauges == NULL:
        return False
    d.stage.machine.evaluation.set_limits(d.stage.machine.self, UINT64_MAX, UINT64_MAX)
    d.evaluator = evaluator_new(&d.stage)
    if d.evaluator == NULL:
        return False
    d.evaluator.builds.lowest_kinds = d.stage.machine.evaluation.kinds
    d.evaluator.builds.reported_by = REPORTED_ALL
    return True


cdef void decider_prepare_jump(Member* m) noexcept nogil:
    """Give a new core what it needs to follow a break: the store's entry, and the wall clock."""
    if m.decider != NULL:
        m.raft.entry_after_break = decider_of(m).stage.machine.evaluation.entry_after_break
        stage_set(&decider_of(m).stage, 0)


cdef void decider_end(World* w, Member* m) noexcept nogil:
    """Call before freeing a stopping member's core. Pending requests get unknown outcomes."""
    cdef Decider* d = decider_of(m)
    if d == NULL:
        return
    m.decider = NULL                 # makes all later answers report an unknown outcome
    stage_set(&d.stage, 0)
    stage_abandon_pending(&d.stage)  # before the evaluator is freed, because pending batches point to it
    evaluator_free(d.evaluator)
    if d.stage.machine.self != NULL:
        d.stage.machine.release(d.stage.machine.self)
    journal_release(d.journal)
    gauges_free(d.stage.gauges)
    free(d)


# -------------------------------------------------------------------------------------------------------------- requests

cdef bint put_command(Vec[char]* parts, uint32_t* count, const char* words, uint32_t database=0) noexcept nogil:
    """Append a command, given as space-separated arguments."""
    cdef Key arguments[12]
    cdef uint32_t size = 0
    cdef const char* at = words
    while at[0]:
        arguments[size].bytes = at
        while at[0] and at[0] != c" ":
            at += 1
        arguments[size].size = <uint32_t>(at - arguments[size].bytes)
        size += 1
        at += at[0] != 0
    count[0] += 1
    return put_command_part(parts, database, arguments, size)


cdef Blob* build_atomic_write(const HistoryRow* row) noexcept nogil:
    """Build the transaction for a client's operation. Returns null if out of memory."""
    cdef Vec[char] parts, watched       # `watched` stays empty
    cdef Blob* request
    cdef char text[128]
    cdef uint32_t count = 0
    cdef bint enough = True
    cdef long long key = row.key, value = row.value
    memset(&parts, 0, sizeof(parts))
    memset(&watched, 0, sizeof(watched))
    if row.kind == OP_GET:
        snprintf(text, sizeof(text), b"GET s:%lld", key)
        enough = put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"HGET h:%lld n", key)
        enough = enough and put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"ZSCORE z:%lld n", key)
        enough = enough and put_command(&parts, &count, text)
    elif row.kind == OP_DEL:
        snprintf(text, sizeof(text), b"DEL s:%lld", key)
        enough = put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"DEL h:%lld z:%lld l:%lld u:%lld x:%lld", key, key, key, key, key)
        enough = enough and put_command(&parts, &count, text)
    elif row.kind == OP_INCR:
        snprintf(text, sizeof(text), b"INCRBY s:%lld %lld", key, value)
        enough = put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"HINCRBY h:%lld n %lld", key, value)
        enough = enough and put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"ZINCRBY z:%lld %lld n", key, value)
        enough = enough and put_command(&parts, &count, text)
    else:
        snprintf(text, sizeof(text), b"SET s:%lld %lld", key, value)
        enough = put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"HSET h:%lld n %lld", key, value)
        enough = enough and put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"ZADD z:%lld %lld n", key, value)
        enough = enough and put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"RPUSH l:%lld %lld", key, value)
        enough = enough and put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"LTRIM l:%lld -8 -1", key)
        enough = enough and put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"SADD u:%lld %lld", key, value % 50)
        enough = enough and put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"XADD x:%lld MAXLEN 8 * n %lld", key, value)
        enough = enough and put_command(&parts, &count, text)
        snprintf(text, sizeof(text), b"SET e:%lld %lld PX %lld", value % 1000, value, 1 + value * 7919 % 60_000)
        enough = enough and put_command(&parts, &count, text, TTL_DATABASE)
    request = transaction_new(2, &watched, 0, &parts, count) if enough else NULL
    parts.release()
    return request


cdef bint parse_reply_number(const char** at, int64_t* number) noexcept nogil:
    """Parse the number in a reply of any form. Returns False for an error reply."""
    cdef char* end = NULL
    if at[0][0] == c"-":
        return False
    number[0] = 0
    if at[0][0] == c"+":
        while at[0][0] != c"\n":
            at[0] += 1
        at[0] += 1
        return True
    number[0] = strtoll(at[0] + 1, &end, 10)
    if at[0][0] == c"$" and number[0] < 0:
        number[0] = absent_value()
    elif at[0][0] == c"$":
        number[0] = strtoll(end + 2, &end, 10)
    at[0] = end + 2
    return True


cdef bint parse_result(World* w, Member* m, int64_t kind, const char* reply, int64_t* number) noexcept nogil:
    """Parse the first of several replies. The replies to one read must agree. `reply` is zero-terminated."""
    cdef int64_t count = 0, other = 0
    cdef const char* at = reply
    if reply[0] != c"*" or not parse_reply_number(&at, &count) or not parse_reply_number(&at, number):
        return False
    for _ in range(1, count if kind == OP_GET else 1):
        if not parse_reply_number(&at, &other):
            return False
        if other != number[0]:
            record_violation(w, VIOLATION_PARTIAL_WRITE, m, 0, <uint64_t>number[0], <uint64_t>other)
    return True


cdef void on_decider_answer(
        Completion* completion, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil:
    cdef DeciderRequest* a = <DeciderRequest*>completion
    cdef int64_t number = 0
    cdef Vec[char] reply
    if a.member.decider == NULL or code == OUTCOME_UNKNOWN:
        operation_answer(a.world, a.member, a.operation, STATUS_UNKNOWN, 0, a.attempt)
    elif code != OUTCOME_OK or value == NULL:
        operation_answer(a.world, a.member, a.operation, STATUS_FAIL, 0, a.attempt)
    else:
        memset(&reply, 0, sizeof(reply))
        if emit_raw(&reply, value.bytes(), value.size) and reply.push(0) and parse_result(
                a.world, a.member, a.world.history.data[a.operation - 1].kind, reply.data, &number):
            operation_answer(a.world, a.member, a.operation, STATUS_OK, number, a.attempt)
        else:
            record_violation(a.world, VIOLATION_STATE_MACHINE, a.member, 0, <uint64_t>a.operation, 0)
        reply.release()
    blob_release(value)
    free(a)


cdef void decider_propose(World* w, Member* m, int64_t operation, uint8_t attempt, int64_t now_ns) noexcept nogil:
    cdef const HistoryRow* row = &w.history.data[operation - 1]
    cdef DeciderRequest* a = <DeciderRequest*>calloc(1, sizeof(DeciderRequest))
    cdef Blob* request = build_atomic_write(row)
    cdef bint repeated = attempt > 1 and guard_on(w.guards_off, GUARD_MARK_RETRY)
    cdef Blob* whole
    cdef Caller caller
    if request != NULL and row.kind != OP_GET and w.profile.sessions and guard_on(w.guards_off, GUARD_ONCE):
        whole = dedup_request_new(<uint64_t>row.client + 1, <uint64_t>operation, <uint64_t>operation, repeated, request)
        blob_release(request)
        request = whole
    if a == NULL or request == NULL:
        w.no_memory = True
        blob_release(request)
        free(a)
        return
    a.completion.done = on_decider_answer
    a.completion.phase = PHASE_BEGUN
    a.world = w
    a.member = m
    a.operation = operation
    a.attempt = attempt
    caller.waiter = NULL
    caller.completion = &a.completion
    stage_set(&decider_of(m).stage, SLOW_STEP_NS if random_below(&m.rng, 4) == 0 else 0)
    evaluator_propose(decider_of(m).evaluator, &request, &caller, 1, now_ns)


cdef void decider_submit(World* w, Member* m, Blob* request, const Caller* caller, int64_t now_ns) noexcept nogil:
    """Submits a request from a caller other than the simulated clients, and takes ownership of it."""
    cdef Caller copy = caller[0]
    stage_set(&decider_of(m).stage, 0)
    evaluator_propose(decider_of(m).evaluator, &request, &copy, 1, now_ns)


cdef const Store* decider_store(const Member* m) noexcept nogil:
    return <const Store*>decider_of(m).stage.machine.self


cdef const Journal* decider_journal(const Member* m) noexcept nogil:
    """The journal of the entries that `m` has applied."""
    return decider_of(m).journal


# -------------------------------------------------------------------------------------------------------------- applying

cdef bint decider_apply(World* w, Member* m, const Entry* entry) noexcept nogil:
    """Returns False if the member must fail."""
    cdef StateMachine* machine = &decider_of(m).stage.machine
    cdef Blob* value = NULL
    cdef uint64_t hash
    stage_set(&decider_of(m).stage, 0)
    if entry.kind == ENTRY_NORMAL and entry.data != NULL:
        if not machine.apply(machine.self, entry.index, entry.term, entry.data.bytes(), entry.data.size, &value):
            return False
        blob_release(value)
        check_version_is_new(w, m, decider_store(m).versions.committed_version)
    stage_resolve_proposals(&decider_of(m).stage, entry)
    hash = machine.hash(machine.self)
    while w.state_hashes.size <= entry.index:
        if not w.state_hashes.push(0):
            w.no_memory = True
            return True
    if w.state_hashes.data[entry.index] == 0:
        w.state_hashes.data[entry.index] = hash
    elif w.state_hashes.data[entry.index] != hash:
        record_violation(w, VIOLATION_STATE_MACHINE, m, 0, entry.index, entry.term)
    return True


cdef void decider_pass(World* w, Member* m, int64_t now_ns) noexcept nogil:
    """Call after reporting applied entries to the core, and at the end of each pass."""
    cdef Decider* d = decider_of(m)
    stage_set(&d.stage, 0)
    stage_answer(&d.stage)
    for _ in range(MAX_STEPS):
        if m.raft.failed != OK or not evaluator_step(d.evaluator, now_ns):
            break


cdef void decider_tick(World* w, Member* m, int64_t now_ns) noexcept nogil:
    stage_set(&decider_of(m).stage, 0)
    evaluator_tick(decider_of(m).evaluator, now_ns, w.now_ns)
    if decider_of(m).evaluator.term != 0:
        check_group_time(w, m, now_ns)


cdef bint decider_on_read_state(World* w, Member* m, const ReadState* state) noexcept nogil:
    """Returns False if the read is not the evaluator's."""
    stage_set(&decider_of(m).stage, 0)
    return stage_on_read_state(&decider_of(m).stage, state)


# --------------------------------------------------------------------------------------------------------------- reading

cdef bint run_read_command(Store* store, const Root* root, Vec[char]* reply, const char* words) noexcept nogil:
    """Run a read-only command against a committed state."""
    cdef Key arguments[3]
    cdef uint32_t count = 0
    cdef const char* at = words
    cdef Call call
    while at[0]:
        arguments[count].bytes = at
        while at[0] and at[0] != c" ":
            at += 1
        arguments[count].size = <uint32_t>(at - arguments[count].bytes)
        count += 1
        at += at[0] != 0
    memset(&call, 0, sizeof(call))
    call.command = check_request(arguments, count, reply)
    call.arguments = arguments
    call.count = count
    call.protocol = 2
    call.reply = reply
    return call.command != NULL and execute_read(&call, store.versions.base, root, <int64_t>root.time_ms)


cdef int64_t decider_read(World* w, Member* m, int64_t key) noexcept nogil:
    """Reads the number stored for a key in the committed state."""
    cdef Store* store = <Store*>decider_of(m).stage.machine.self
    cdef int32_t slot
    cdef const Root* root = versions_pin(store.versions, &slot)
    cdef Vec[char] reply
    cdef char text[64]
    cdef long long number = key
    cdef int64_t found = 0
    cdef bint done
    memset(&reply, 0, sizeof(reply))
    check_version_is_new(w, m, root.version)
    done = append_literal(&reply, b"*3\r\n")
    snprintf(text, sizeof(text), b"GET s:%lld", number)
    done = done and run_read_command(store, root, &reply, text)
    snprintf(text, sizeof(text), b"HGET h:%lld n", number)
    done = done and run_read_command(store, root, &reply, text)
    snprintf(text, sizeof(text), b"ZSCORE z:%lld n", number)
    done = done and run_read_command(store, root, &reply, text) and reply.push(0)
    versions_unpin(store.versions, slot)
    if not done or not parse_result(w, m, OP_GET, reply.data, &found):
        record_violation(w, VIOLATION_STATE_MACHINE, m, 0, <uint64_t>key, 0)
    reply.release()
    return found


cdef uint64_t decider_ttl_key_count(const Member* m) noexcept nogil:
    """Counts the member's keys that have a TTL. No TTL exceeds a minute."""
    cdef Store* store
    cdef const Root* root
    cdef int32_t slot
    cdef uint64_t count
    if m.decider == NULL:
        return 0
    store = <Store*>decider_of(m).stage.machine.self
    root = versions_pin(store.versions, &slot)
    count = tree_count(store.versions.base, root.databases[<int>TTL_DATABASE].keys)
    versions_unpin(store.versions, slot)
    return count


cdef Blob* decider_dump(World* w, Member* m) noexcept nogil:
    cdef StateMachine* machine = &decider_of(m).stage.machine
    cdef void* dump = machine.dump_begin(machine.self)
    cdef Blob* blob = NULL
    cdef int code = MACHINE_OK
    cdef Vec[char] out
    memset(&out, 0, sizeof(out))
    if dump == NULL:
        return NULL
    while code == MACHINE_OK:
        code = machine.dump_read(dump, &out, DUMP_BYTES)
    machine.dump_close(dump)
    if code == MACHINE_END:
        blob = blob_new(out.data, <uint32_t>out.size)
    out.release()
    return blob


cdef bint decider_load(World* w, Member* m, Blob* data) noexcept nogil:
    cdef StateMachine* machine = &decider_of(m).stage.machine
    cdef void* load = machine.load_begin(machine.self)
    cdef bint done
    stage_set(&decider_of(m).stage, 0)
    stage_abandon_pending(&decider_of(m).stage)  # the snapshot may include pending proposals
    if load == NULL:
        return False
    done = (
        machine.load_feed(load, data.bytes(), data.size) == MACHINE_OK and machine.load_end(load) == MACHINE_OK
        and machine.load_adopt(machine.self, load) == MACHINE_OK)
    machine.load_close(load)
    return done
