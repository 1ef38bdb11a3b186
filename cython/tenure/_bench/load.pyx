"""Compiled load generators, which measure a host without Python's overhead.

`Commands` holds prepared SET requests with random keys. `one_by_one` makes sequential calls. `together` keeps many calls in
flight, like a front end with many connections. `apply_all` times the apply loop on log entries built by `evaluated`. All of
them run in the calling thread, without the GIL.

If a call times out, the host keeps ownership of it and its outcome is discarded.
"""

from array import array

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset
from libcpp.atomic cimport memory_order_acquire, memory_order_relaxed

cimport tenure.capi as capi
from tenure._core.blob cimport Blob, blob_release, blob_retain
from tenure._core.compiled cimport (
    Fence, StateMachine, clock_monotonic_ns, clock_now_ns, fence, loop_wakeup_arm, loop_wakeup_disarm, loop_wakeup_drain,
    loop_wakeup_open, queue_open, queue_pop_batch, queue_size,
)
from tenure._core.evaluation cimport EVALUATION_DONE, MAX_APPLY_BATCH, CommittedEntry
from tenure._core.posix cimport (
    EPOLLIN, EPOLL_CLOEXEC, EPOLL_CTL_ADD, close, epoll_create1, epoll_ctl, epoll_event, epoll_wait,
)
from tenure._core.vec cimport Vec
from tenure._host.compiled cimport SUBMIT_PROPOSE, SUBMIT_READ, Host, Submission, host_submit, submission_free
from tenure._host.python.compiled cimport HOST_RUNNING, HostCore
from tenure._host.state.compiled cimport (
    Inbox, Waiter, inbox_new, inbox_release, inbox_retain, waiter_new, waiter_release, waiter_wait,
)
from tenure._redis.commands.compiled cimport request_new
from tenure._store.compiled cimport KeyValueMachine
from tenure._store.tree.compiled cimport Key, literal_key

import tenure._redis.commands.compiled  # no-cython-lint: registers the commands

cdef extern from "tenure/_bench/ordered_map.hpp" namespace "tenure" nogil:
    int64_t fill_ordered_map_ns(const char* keys, size_t count, size_t key_bytes, size_t value_bytes) noexcept

LOAD_READ = SUBMIT_READ
LOAD_WRITE = SUBMIT_PROPOSE

cdef enum:
    MAX_CALLERS = 4096
    POP_BATCH = 256


cdef uint64_t next_splitmix64(uint64_t* state) noexcept nogil:
    """splitmix64."""
    cdef uint64_t z
    state[0] += 0x9E3779B97F4A7C15u
    z = state[0]
    z = (z ^ (z >> 30)) * 0xBF58476D1CE4E5B9u
    z = (z ^ (z >> 27)) * 0x94D049BB133111EBu
    return z ^ (z >> 31)


cdef void format_key(char* into, uint64_t number) noexcept nogil:
    """Write a 16-byte key in redis-benchmark's format, key:000000000000."""
    cdef int i
    into[0], into[1], into[2], into[3] = c"k", c"e", c"y", c":"
    for i in range(12):
        into[15 - i] = <char>(c"0" + number % 10)
        number //= 10


cdef uint64_t next_distinct_key(uint64_t* state, uint64_t key_space) noexcept nogil:
    cdef uint64_t mask = 1
    while mask < key_space:
        mask <<= 1
    mask -= 1
    while True:
        # a full-period linear congruence modulo a power of two (Hull-Dobell: odd increment, multiplier 1 mod 4)
        state[0] = (state[0] * 6_364_136_223_846_793_005u + 1_442_695_040_888_963_407u) & mask
        if state[0] < key_space:
            return state[0]


@cython.final
cdef class Commands:
    """SET requests. With `distinct`, no two have the same key, and their order is random; else keys repeat."""

    cdef Blob** blobs
    cdef size_t count

    def __cinit__(self, size_t count, *, uint32_t value_bytes, uint64_t key_space, uint64_t seed=1, bint distinct=False):
        cdef Key arguments[3]
        cdef char key[16]
        cdef bytes value = b"v" * value_bytes
        cdef uint64_t state = seed
        cdef size_t i
        cdef bint enough = True
        if count == 0 or key_space == 0 or (distinct and key_space < count):
            raise ValueError("no commands, or fewer keys than commands")
        self.blobs = <Blob**>calloc(count, sizeof(Blob*))
        if self.blobs == NULL:
            raise MemoryError("cannot allocate memory for commands")
        self.count = count
        arguments[0] = literal_key(b"SET")
        arguments[1].bytes, arguments[1].size = key, 16
        arguments[2].bytes, arguments[2].size = <char*> value, value_bytes
        with nogil:
            for i in range(count):
                # `next_distinct_key` visits each number below `key_space` exactly once
                format_key(key, next_distinct_key(&state, key_space) if distinct else next_splitmix64(&state) % key_space)
                self.blobs[i] = request_new(2, 0, arguments, 3)
                enough = enough and self.blobs[i] != NULL
        if not enough:
            raise MemoryError("cannot allocate memory for commands")

    def __dealloc__(self):
        cdef size_t i
        for i in range(self.count):
            blob_release(self.blobs[i])
        free(self.blobs)

    def __len__(self) -> int:
        return self.count

    cdef int evaluate(self) except -1:
        """Replace each request with the entry that a leader would log for it, without batching."""
        cdef StateMachine leader = KeyValueMachine().take()
        cdef Vec[char] answer
        cdef Blob* entry
        cdef Blob* result
        cdef size_t i
        cdef bint failed = False
        memset(&answer, 0, sizeof(answer))
        leader.evaluation.become_leader(leader.self, 1, 0)
        with nogil:
            for i in range(self.count):
                answer.clear()
                failed = leader.evaluation.evaluate(
                    leader.self, 1, self.blobs[i].bytes(), self.blobs[i].size, 1, &answer) != EVALUATION_DONE
                entry = NULL
                if not failed:
                    entry = leader.evaluation.take_entry(leader.self, &failed)
                if entry == NULL:
                    failed = True
                    break
                blob_release(self.blobs[i])
                self.blobs[i] = entry
                result = NULL
                failed = not leader.evaluation.on_entry_logged(leader.self, i + 1) or not leader.apply(
                    leader.self, i + 1, 1, entry.bytes(), entry.size, &result)
                blob_release(result)
                if failed:
                    break
                leader.evaluation.reclaim(leader.self)
            answer.release()
            leader.release(leader.self)
        if failed:
            raise MemoryError("cannot allocate memory to evaluate commands")
        return 0


def evaluated(size_t count, **how) -> Commands:
    """Return `Commands(count, **how)` as log entries, for `apply_all`."""
    cdef Commands commands = Commands(count, **how)
    commands.evaluate()
    return commands


# ---------------------------------------------------------------------------------------------------------- submissions

cdef Waiter* submit(
        Host* host, uint32_t group, int32_t kind, Blob* payload, Inbox* inbox, void* tag) noexcept nogil:
    """Return a reference to the call's waiter, or null if out of memory or the queue is full."""
    cdef Submission* submission = <Submission*>calloc(1, sizeof(Submission))
    cdef Waiter* waiter = waiter_new()
    if submission == NULL or waiter == NULL:
        free(submission)
        waiter_release(waiter)
        waiter_release(waiter)
        return NULL
    submission.kind = kind
    submission.group = group
    submission.payload = blob_retain(payload)
    submission.waiter = waiter
    waiter.inbox = inbox_retain(inbox)
    waiter.tag = tag
    if not host_submit(host, submission):
        submission_free(submission)
        waiter_release(waiter)
        waiter_release(waiter)
        return NULL
    return waiter


cdef int require_running(HostCore core) except -1:
    # acquire: makes the started threads visible
    if core.host == NULL or core.stage.load(memory_order_acquire) != HOST_RUNNING:
        raise ValueError("the host is not running")
    return 0


def one_by_one(HostCore core not None, int kind, Commands commands, size_t count) -> array:
    """Make `count` sequential calls and return their latencies in ns. Writes need `commands`."""
    cdef Host* host = core.host
    cdef Waiter* waiter
    cdef Blob* payload = NULL
    cdef bytes kept = PyBytes_FromStringAndSize(NULL, count * sizeof(int64_t))
    cdef int64_t* into = <int64_t*> <char*> kept
    cdef int64_t begin_ns
    cdef size_t i
    cdef int code = 0, done
    require_running(core)
    if kind == SUBMIT_PROPOSE and commands is None:
        raise ValueError("a write needs commands")
    with nogil:
        for i in range(count):
            if kind == SUBMIT_PROPOSE:
                payload = commands.blobs[i % commands.count]
            begin_ns = clock_monotonic_ns()
            waiter = submit(host, 0, kind, payload, NULL, NULL)
            if waiter == NULL:
                code = -1
                break
            done = waiter_wait(waiter, begin_ns + CALL_TIMEOUT_NS)
            while done < 0:
                done = waiter_wait(waiter, begin_ns + CALL_TIMEOUT_NS)
            into[i] = clock_monotonic_ns() - begin_ns
            code = waiter.code if done else -2
            waiter_release(waiter)
            if code != 0:
                break
    if code != 0:
        raise RuntimeError(f"a call failed with code {code}")
    found = array("q")
    found.frombytes(kept)
    return found


cdef struct ConcurrentLoad:
    Host* host
    Inbox* inbox
    int epoll_fd
    int32_t kind
    Blob** blobs
    size_t blobs_count
    size_t next_blob
    uint32_t groups
    uint32_t next_group
    size_t open_calls
    uint64_t completed
    uint64_t failed
    int64_t began_ns[MAX_CALLERS]  # start time, per caller
    int64_t* latencies
    size_t latencies_limit


cdef bint begin_call(ConcurrentLoad* t, size_t caller) noexcept nogil:
    cdef Waiter* waiter
    cdef Blob* payload = NULL
    if t.kind == SUBMIT_PROPOSE:
        payload = t.blobs[t.next_blob % t.blobs_count]
        t.next_blob += 1
    t.began_ns[caller] = clock_monotonic_ns()
    t.next_group = t.next_group + 1 if t.next_group + 1 < t.groups else 0
    waiter = submit(t.host, t.next_group, t.kind, payload, t.inbox, <void*>caller)
    if waiter == NULL:
        t.failed += 1
        return False
    waiter_release(waiter)      # returned through the inbox
    t.open_calls += 1
    return True


cdef void record_completions(ConcurrentLoad* t, bint again) noexcept nogil:
    """Record completed calls. If `again`, start a new call for each."""
    cdef void* items[POP_BATCH]
    cdef Waiter* waiter
    cdef size_t count = POP_BATCH, i, caller
    cdef int64_t now_ns
    while count == POP_BATCH:
        count = queue_pop_batch(&t.inbox.queue, items, POP_BATCH)
        now_ns = clock_monotonic_ns()
        for i in range(count):
            waiter = <Waiter*>items[i]
            caller = <size_t>waiter.tag
            t.open_calls -= 1
            if waiter.code == 0:
                if t.completed < t.latencies_limit:
                    t.latencies[t.completed] = now_ns - t.began_ns[caller]
                t.completed += 1
            else:
                t.failed += 1
            waiter_release(waiter)
            if again:
                begin_call(t, caller)


cdef int64_t run_concurrent_load(ConcurrentLoad* t, size_t callers, int64_t duration_ns) noexcept nogil:
    """Return the time until the last call completed or timed out."""
    cdef epoll_event event
    cdef int64_t begin_ns = clock_monotonic_ns(), now_ns = begin_ns
    cdef size_t i
    for i in range(callers):
        begin_call(t, i)
    while t.open_calls and now_ns < begin_ns + duration_ns + CALL_TIMEOUT_NS:
        loop_wakeup_arm(&t.inbox.wakeup)
        if queue_size(&t.inbox.queue) == 0:
            epoll_wait(t.epoll_fd, &event, 1, 100)
            loop_wakeup_drain(&t.inbox.wakeup)
        loop_wakeup_disarm(&t.inbox.wakeup)
        now_ns = clock_monotonic_ns()
        record_completions(t, now_ns < begin_ns + duration_ns)
    return now_ns - begin_ns


cdef bint watch_inbox(ConcurrentLoad* t) noexcept nogil:
    cdef epoll_event event
    event.events = EPOLLIN
    event.data.u64 = 0
    return epoll_ctl(t.epoll_fd, EPOLL_CTL_ADD, t.inbox.wakeup.descriptor, &event) == 0


def together(
        HostCore core not None, int kind, Commands commands, size_t callers, int64_t duration_ns, uint32_t groups=1
) -> dict[str, object]:
    """Keep `callers` calls in flight for `duration_ns`, round-robin over `groups`, then wait for them to finish.

    Returns:
        completed, failed (counts), elapsed_ns, latencies_ns (of the first million calls), and how many
        batches and jobs this host's log writer carried out meanwhile; a batch is one fdatasync.
    """
    cdef ConcurrentLoad* t
    cdef bytes kept
    cdef size_t limit = 1_000_000
    cdef int64_t elapsed_ns
    cdef uint64_t batches, jobs
    require_running(core)
    if not 1 <= callers <= MAX_CALLERS or (kind == SUBMIT_PROPOSE and commands is None):
        raise ValueError("there must be 1 to 4096 callers, and writes require commands")
    t = <ConcurrentLoad*>calloc(1, sizeof(ConcurrentLoad))
    if t == NULL:
        raise MemoryError("cannot allocate memory for callers")
    kept = PyBytes_FromStringAndSize(NULL, limit * sizeof(int64_t))
    t.epoll_fd = epoll_create1(EPOLL_CLOEXEC)
    t.inbox = inbox_new()
    try:
        if (
            t.inbox == NULL or t.epoll_fd < 0 or not queue_open(&t.inbox.queue, 2 * MAX_CALLERS)
            or loop_wakeup_open(&t.inbox.wakeup) != 0 or not watch_inbox(t)
        ):
            raise MemoryError("cannot allocate memory for an inbox")
        t.host, t.kind, t.groups = core.host, kind, groups
        if commands is not None:
            t.blobs, t.blobs_count = commands.blobs, commands.count
        t.latencies, t.latencies_limit = <int64_t*> <char*> kept, limit
        # relaxed: statistics of another thread
        batches = core.host.writer.batches.load(memory_order_relaxed)
        jobs = core.host.writer.jobs.load(memory_order_relaxed)
        with nogil:
            elapsed_ns = run_concurrent_load(t, callers, duration_ns)
        batches = core.host.writer.batches.load(memory_order_relaxed) - batches
        jobs = core.host.writer.jobs.load(memory_order_relaxed) - jobs
        latencies = array("q")
        latencies.frombytes(kept[:min(t.completed, limit) * sizeof(int64_t)])
        return {
            "completed": t.completed, "failed": t.failed + t.open_calls, "elapsed_ns": elapsed_ns,
            "latencies_ns": latencies, "batches": batches, "jobs": jobs,
        }
    finally:
        if t.inbox != NULL:
            inbox_release(t.inbox)
        if t.epoll_fd >= 0:
            close(t.epoll_fd)
        free(t)


cdef bint apply_batch(StateMachine* target, Blob** commands, uint64_t index, size_t count) noexcept nogil:
    """Apply `count` committed entries starting at `index`, as a member would."""
    cdef CommittedEntry entries[MAX_APPLY_BATCH]
    cdef Blob* result = NULL
    cdef size_t i
    if count == 1:
        return target.apply(target.self, index, 1, commands[0].bytes(), commands[0].size, &result)
    for i in range(count):
        entries[i].index = index + i
        entries[i].bytes = commands[i].bytes()
        entries[i].size = commands[i].size
    return target.evaluation.apply_batch(target.self, entries, count, INT64_MAX) == count


def apply_all(KeyValueMachine machine not None, Commands commands not None, *, bint singly=False) -> int:
    """Apply `evaluated` entries to a standalone machine, in batches or singly. Returns the elapsed ns."""
    cdef StateMachine* target = &machine.machine
    cdef int64_t begin_ns, end_ns
    cdef size_t at = 0, step = 1 if singly else <size_t>MAX_APPLY_BATCH
    cdef bint applied = True
    if machine.machine.self == NULL:
        raise ValueError("a host runs this machine")
    with nogil:
        begin_ns = clock_monotonic_ns()
        while applied and at < commands.count:
            applied = apply_batch(target, commands.blobs + at, at + 1, min(step, commands.count - at))
            at += step
        end_ns = clock_monotonic_ns()
    if not applied:
        raise MemoryError("the state machine has failed")
    return end_ns - begin_ns


def ordered_map_ns(size_t count, *, uint32_t value_bytes, uint64_t key_space, uint64_t seed=1) -> int:
    """Nanoseconds to put the keys of distinct `Commands` into a `std::map`, in the same order."""
    cdef bytes kept = PyBytes_FromStringAndSize(NULL, count * 16)
    cdef char* keys = kept
    cdef size_t i
    cdef int64_t spent_ns
    if key_space < count:
        raise ValueError("fewer keys than commands")
    with nogil:
        for i in range(count):
            format_key(keys + 16 * i, next_distinct_key(&seed, key_space))
        spent_ns = fill_ordered_map_ns(keys, count, 16, value_bytes)
    if spent_ns < 0:
        raise MemoryError("cannot allocate memory for the map")
    return spent_ns


def fence_loop_ns(Fence checked not None, int64_t count) -> tuple[int, int]:
    """Time `count` compiled fences. Returns (ns, successful fences)."""
    cdef int64_t _i, held = 0, begin_ns, end_ns
    with nogil:
        begin_ns = clock_monotonic_ns()
        for _i in range(count):
            held += fence(checked.lease, checked.applied) >= 0
        end_ns = clock_monotonic_ns()
    return end_ns - begin_ns, held


def get_loop_ns(store, bytes key not None, int64_t count) -> int:
    """Time `count` reads of a small value through the C interface, including slow-path reads."""
    cdef char value[256]
    cdef const char* name = key
    cdef size_t name_size = len(key)
    cdef int64_t _i, begin_ns, end_ns
    capi.tenure_import()
    cdef capi.tenure_fence* handle = capi.tenure_fence_from_object(store)
    try:
        with nogil:
            begin_ns = clock_monotonic_ns()
            for _i in range(count):
                if capi.tenure_fence_try_get(handle, name, name_size, 0, value, sizeof(value)) == capi.TENURE_ASK:
                    with gil:
                        store.get(key)
            end_ns = clock_monotonic_ns()
    finally:
        capi.tenure_fence_release(handle)
    return end_ns - begin_ns


def clock_loop_ns(int64_t count) -> tuple[int, int]:
    """Nanoseconds for `count` readings of the lease clock, and how many of them succeeded."""
    cdef int64_t _i, held = 0, begin_ns, end_ns
    with nogil:
        begin_ns = clock_monotonic_ns()
        for _i in range(count):
            held += clock_now_ns() > 0
        end_ns = clock_monotonic_ns()
    return end_ns - begin_ns, held
