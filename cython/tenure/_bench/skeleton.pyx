"""A baseline benchmark: the thread and network hops of a quorum read and a durable write, without Raft or a state machine.

Like a real host, a skeleton has an epoll loop with an eventfd and a 10 ms timer, a log writer that sleeps on a futex, one
connection per direction to each peer, and callers that sleep on a futex. It uses the real queues and wakeups, but each
message is just a number in a padded frame:

    read    caller -> queue, eventfd -> loop -> TCP -> followers' loops -> TCP -> loop; first answer -> futex -> caller
    write   the same, but all log writers concurrently overwrite part of an existing file and fdatasync it. A follower
            replies after its sync. The caller wakes after the leader's sync, the first reply and one table update.

The results are a lower bound for this machine, and tenure's latencies are reported as multiples of them.

`SkeletonHost` owns its threads and memory, and Python owns the descriptors. Only one thread may call `measure` at a time.
There is no error recovery: a socket or disk error fails the call.
"""

from array import array

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.errno cimport ECONNRESET, EIO, ENOBUFS, ENOMEM
from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcpy, memmove, memset
from libcpp.atomic cimport memory_order_acquire, memory_order_relaxed, memory_order_release

from tenure._core.compiled cimport (
    PUSHED, clock_monotonic_ns, loop_wakeup_arm, loop_wakeup_close, loop_wakeup_disarm, loop_wakeup_notify, loop_wakeup_open,
    queue_free, queue_open, queue_pop_batch, queue_push, queue_size, wakeup_notify, wakeup_wait,
)
from tenure._core.posix cimport (
    EAGAIN, EINTR, EPOLLET, EPOLLIN, EPOLL_CLOEXEC, EPOLL_CTL_ADD, ETIMEDOUT, close, epoll_create1, epoll_ctl, epoll_event,
    epoll_wait, errno, futex_wait, futex_wake_all, pthread_join, thread_start,
)

cdef extern from "<sys/socket.h>" nogil:
    const int MSG_NOSIGNAL
    ssize_t recv(int fd, void* buffer, size_t count, int flags) noexcept
    ssize_t send(int fd, const void* buffer, size_t count, int flags) noexcept

cdef extern from "<unistd.h>" nogil:
    ssize_t pwrite(int fd, const void* buffer, size_t count, long offset) noexcept
    int fdatasync(int fd) noexcept

cdef enum:
    FRAME_READ = 1
    FRAME_READ_ANSWER = 2
    FRAME_WRITE = 3
    FRAME_WRITE_ANSWER = 4

cdef enum:
    JOB_QUEUE_CAPACITY = 4096
    MAX_EPOLL_EVENTS = 64
    TICK_NS = 10_000_000
    CALL_TIMEOUT_NS = 5_000_000_000
    FAILURE_CHECK_INTERVAL_NS = 100_000_000  # how often a caller checks for a failure
    WAKEUP_TOKEN = 0                         # peer i has the token i + 1

SKELETON_READ = FRAME_READ
SKELETON_WRITE = FRAME_WRITE


# ------------------------------------------------------------------------------------------------------- the log writer

cdef void* writer_body(void* argument) noexcept nogil:
    cdef Skeleton* s = <Skeleton*>argument
    cdef Job* jobs[JOB_QUEUE_CAPACITY]
    cdef size_t count, i, _i
    while True:
        count = queue_pop_batch(&s.threads.todo, <void**>jobs, JOB_QUEUE_CAPACITY)
        if count == 0:
            # acquire: pairs with the release of `stop`
            if s.threads.stopping.load(memory_order_acquire):
                return NULL
            wakeup_wait(&s.threads.writer_wakeup, -1)
            continue
        for _i in range(count):
            if s.log_offset + s.write_bytes > s.log_size:
                s.log_offset = 0
            if pwrite(s.log_fd, s.record, s.write_bytes, <long>s.log_offset) != <ssize_t>s.write_bytes:
                s.threads.failed.store(errno or EIO, memory_order_relaxed)  # relaxed: ordered by the queue push below
            s.log_offset += s.write_bytes
        if fdatasync(s.log_fd) != 0:
            s.threads.failed.store(errno, memory_order_relaxed)  # relaxed: as above
        for i in range(count):
            queue_push(&s.threads.done, jobs[i])
        loop_wakeup_notify(&s.threads.wakeup)


# ------------------------------------------------------------------------------------------------------------- the loop

cdef void fail(Skeleton* s, int code) noexcept nogil:
    s.threads.failed.store(code, memory_order_relaxed)  # relaxed: callers check it when their wait times out


cdef void put_frame(Skeleton* s, Peer* peer, uint32_t kind, uint64_t number) noexcept nogil:
    cdef Frame frame
    frame.kind = kind
    frame.number = number
    frame.size = s.write_bytes if kind == FRAME_WRITE else s.read_bytes
    if peer.output_size + frame.size > BUFFER_BYTES:
        fail(s, ENOBUFS)
        return
    memcpy(peer.output + peer.output_size, &frame, sizeof(Frame))
    memset(peer.output + peer.output_size + sizeof(Frame), 0x5A, frame.size - sizeof(Frame))
    peer.output_size += frame.size


cdef void flush(Skeleton* s) noexcept nogil:
    cdef size_t i
    cdef ssize_t sent
    for i in range(s.peers_count):
        if s.peers[i].output_size == 0:
            continue
        sent = send(s.peers[i].outgoing, s.peers[i].output, s.peers[i].output_size, MSG_NOSIGNAL)
        if sent != <ssize_t>s.peers[i].output_size:
            fail(s, errno or EAGAIN)    # a few hundred bytes always fit in an empty socket buffer
        s.peers[i].output_size = 0


cdef void submit_write_job(Skeleton* s, uint64_t number) noexcept nogil:
    cdef Job* job = <Job*>calloc(1, sizeof(Job))
    if job == NULL:
        fail(s, ENOMEM)
        return
    job.number = number
    if queue_push(&s.threads.todo, job) != PUSHED:
        free(job)
        fail(s, ENOBUFS)
        return
    wakeup_notify(&s.threads.writer_wakeup)


cdef void complete_on_quorum(Skeleton* s, Slot* slot) noexcept nogil:
    """Answer the caller once there is a quorum; later answers find an empty slot."""
    cdef SkeletonCall* call = slot.call
    if slot.answers == 0 or not slot.synced:
        return
    if call.kind == FRAME_WRITE:
        s.applied[slot.number & 63] += slot.number
    slot.call = NULL
    call.done.store(1, memory_order_release)  # release: what was applied is visible to the caller
    futex_wake_all(&call.done)


cdef void on_frame(Skeleton* s, Peer* peer, const Frame* frame) noexcept nogil:
    cdef Slot* slot
    if frame.kind == FRAME_READ:
        put_frame(s, peer, FRAME_READ_ANSWER, frame.number)
    elif frame.kind == FRAME_WRITE:
        submit_write_job(s, frame.number)
    else:
        slot = &s.slots[frame.number & (SLOTS - 1)]
        if slot.call != NULL and slot.number == frame.number:
            slot.answers += 1
            complete_on_quorum(s, slot)


cdef void on_readable(Skeleton* s, Peer* peer) noexcept nogil:
    cdef ssize_t count
    cdef size_t available, at = 0
    cdef Frame frame
    while True:
        available = BUFFER_BYTES - peer.input_size
        count = recv(peer.incoming, peer.input + peer.input_size, available, 0)
        if count < 0 and errno == EINTR:
            continue
        if count <= 0:
            if count == 0 or errno != EAGAIN:
                fail(s, ECONNRESET)
                unwatch_peer(s, peer)
            break
        peer.input_size += count
        at = 0
        while peer.input_size - at >= sizeof(Frame):
            memcpy(&frame, peer.input + at, sizeof(Frame))
            if peer.input_size - at < frame.size:
                break
            on_frame(s, peer, &frame)
            at += frame.size
        memmove(peer.input, peer.input + at, peer.input_size - at)
        peer.input_size -= at
        if <size_t>count < available:
            break


cdef void unwatch_peer(Skeleton* s, Peer* peer) noexcept nogil:
    """Stop polling a broken connection, so the loop does not spin. Python closes it."""
    cdef epoll_event event
    epoll_ctl(s.epoll_fd, 2, peer.incoming, &event)


cdef void handle_submissions(Skeleton* s) noexcept nogil:
    cdef SkeletonCall* calls[256]
    cdef Slot* slot
    cdef size_t count = queue_pop_batch(&s.threads.submissions, <void**>calls, 256), i, k
    for i in range(count):
        s.next_number += 1
        slot = &s.slots[s.next_number & (SLOTS - 1)]
        slot.call = calls[i]
        slot.number = s.next_number
        slot.answers = 0
        slot.synced = calls[i].kind == FRAME_READ
        for k in range(s.peers_count):
            put_frame(s, &s.peers[k], calls[i].kind, slot.number)
        if calls[i].kind == FRAME_WRITE:
            submit_write_job(s, slot.number)


cdef void handle_finished_writes(Skeleton* s) noexcept nogil:
    cdef Job* jobs[256]
    cdef Slot* slot
    cdef size_t count = queue_pop_batch(&s.threads.done, <void**>jobs, 256), i
    for i in range(count):
        slot = &s.slots[jobs[i].number & (SLOTS - 1)]
        if slot.call != NULL and slot.number == jobs[i].number:
            slot.synced = True
            complete_on_quorum(s, slot)
        elif s.peers_count == 1:
            put_frame(s, &s.peers[0], FRAME_WRITE_ANSWER, jobs[i].number)
        free(jobs[i])


cdef int epoll_timeout_ms(Skeleton* s, int64_t next_tick_ns) noexcept nogil:
    cdef int64_t left
    if queue_size(&s.threads.submissions) or queue_size(&s.threads.done):
        return 0
    left = next_tick_ns - clock_monotonic_ns()
    return 0 if left <= 0 else <int>((left + 999_999) // 1_000_000)


cdef void* loop_body(void* argument) noexcept nogil:
    cdef Skeleton* s = <Skeleton*>argument
    cdef epoll_event events[MAX_EPOLL_EVENTS]
    cdef int64_t next_tick_ns = clock_monotonic_ns() + TICK_NS, began
    cdef int count, i
    # acquire: pairs with the release of `stop`
    while s.threads.stopping.load(memory_order_acquire) == 0:
        loop_wakeup_arm(&s.threads.wakeup)
        count = epoll_wait(s.epoll_fd, events, MAX_EPOLL_EVENTS, epoll_timeout_ms(s, next_tick_ns))
        loop_wakeup_disarm(&s.threads.wakeup)
        began = clock_monotonic_ns()
        if began >= next_tick_ns:
            next_tick_ns = began + TICK_NS
        for i in range(count):
            if events[i].data.u64 != WAKEUP_TOKEN:
                on_readable(s, &s.peers[events[i].data.u64 - 1])
        handle_submissions(s)
        handle_finished_writes(s)
        flush(s)
    return NULL


# ----------------------------------------------------------------------------------------------------------- the caller

cdef int call_once(Skeleton* s, SkeletonCall* call, int32_t kind) noexcept nogil:
    """Return 0 or an errno. After an error, do not free `call`: the loop may still use it."""
    cdef int64_t deadline_ns = clock_monotonic_ns() + CALL_TIMEOUT_NS
    cdef int64_t now_ns
    cdef int failed
    call.kind = kind
    call.done.store(0, memory_order_relaxed)  # relaxed: ordered by the queue push
    if queue_push(&s.threads.submissions, call) != PUSHED:
        return EAGAIN
    loop_wakeup_notify(&s.threads.wakeup)
    # acquire: pairs with the release in `complete_on_quorum`
    while call.done.load(memory_order_acquire) == 0:
        failed = s.threads.failed.load(memory_order_relaxed)  # relaxed: only ends the wait
        if failed != 0 and call.done.load(memory_order_acquire) == 0:
            return failed
        now_ns = clock_monotonic_ns()
        if now_ns >= deadline_ns:
            return ETIMEDOUT
        futex_wait(&call.done, 0, now_ns + FAILURE_CHECK_INTERVAL_NS)
    return 0


cdef void skeleton_free(Skeleton* s) noexcept nogil:
    cdef size_t i
    cdef void* job
    if s == NULL:
        return
    for i in range(s.peers_count):
        free(s.peers[i].input)
        free(s.peers[i].output)
    if s.threads != NULL:
        while s.threads.todo.cells != NULL and queue_pop_batch(&s.threads.todo, &job, 1):
            free(job)
        while s.threads.done.cells != NULL and queue_pop_batch(&s.threads.done, &job, 1):
            free(job)
        queue_free(&s.threads.submissions)
        queue_free(&s.threads.todo)
        queue_free(&s.threads.done)
        loop_wakeup_close(&s.threads.wakeup)
        skeleton_threads_free(s.threads)
    if s.epoll_fd >= 0:
        close(s.epoll_fd)
    free(s.record)
    free(s)


@cython.final
cdef class SkeletonHost:
    """One process of the benchmark. The leader has several peers; a follower's only peer is the leader."""

    def __cinit__(self, list peers not None, int log_fd, uint64_t log_bytes, uint32_t read_bytes, uint32_t write_bytes):
        """
        Args:
            peers: the non-blocking (outgoing, incoming) descriptors of each peer.
            log_fd: a file already filled with `log_bytes` bytes.
            read_bytes, write_bytes: frame sizes. A log record also takes `write_bytes`.
        """
        cdef Py_ssize_t i
        cdef epoll_event event
        if not 1 <= len(peers) <= MAX_PEERS:
            raise ValueError("there must be 1 to 8 peers")
        if not sizeof(Frame) <= read_bytes <= 65536 or not sizeof(Frame) <= write_bytes <= 65536:
            raise ValueError("a frame must be between 16 and 65536 bytes long")
        if log_bytes < write_bytes:
            raise ValueError("the log holds no record")
        self.skeleton = <Skeleton*>calloc(1, sizeof(Skeleton))
        cdef Skeleton* s = self.skeleton
        if s == NULL:
            raise MemoryError("cannot allocate memory for a skeleton")
        s.threads = skeleton_threads_new()
        s.epoll_fd = epoll_create1(EPOLL_CLOEXEC)
        s.record = <char*>calloc(1, write_bytes)
        if s.threads == NULL or s.epoll_fd < 0 or s.record == NULL:
            raise MemoryError("cannot allocate memory for a skeleton")
        if (
            loop_wakeup_open(&s.threads.wakeup) != 0
            or not queue_open(&s.threads.submissions, 65536)
            or not queue_open(&s.threads.todo, JOB_QUEUE_CAPACITY)
            or not queue_open(&s.threads.done, 4 * JOB_QUEUE_CAPACITY)
        ):
            raise MemoryError("cannot allocate memory for the skeleton's queues")
        memset(s.record, 0x5A, write_bytes)
        s.log_fd, s.log_size, s.read_bytes, s.write_bytes = log_fd, log_bytes, read_bytes, write_bytes
        event.events = EPOLLIN | EPOLLET
        event.data.u64 = WAKEUP_TOKEN
        epoll_ctl(s.epoll_fd, EPOLL_CTL_ADD, s.threads.wakeup.descriptor, &event)
        event.events = EPOLLIN
        for i in range(len(peers)):
            s.peers[i].outgoing, s.peers[i].incoming = peers[i]
            s.peers[i].input = <char*>calloc(1, BUFFER_BYTES)
            s.peers[i].output = <char*>calloc(1, BUFFER_BYTES)
            s.peers_count = i + 1
            if s.peers[i].input == NULL or s.peers[i].output == NULL:
                raise MemoryError("cannot allocate memory for the skeleton's buffers")
            event.data.u64 = i + 1
            if epoll_ctl(s.epoll_fd, EPOLL_CTL_ADD, s.peers[i].incoming, &event) != 0:
                raise OSError(errno, "a peer's descriptor cannot be watched")

    def __dealloc__(self):
        if self.skeleton != NULL:
            with nogil:
                self.stop()
            skeleton_free(self.skeleton)

    cdef void stop(self) noexcept nogil:
        cdef SkeletonThreads* threads = self.skeleton.threads
        if not self.started or self.closed:
            return
        self.closed = True
        # release: pairs with the acquires of both threads
        threads.stopping.store(1, memory_order_release)
        loop_wakeup_notify(&threads.wakeup)
        wakeup_notify(&threads.writer_wakeup)
        pthread_join(threads.loop, NULL)
        pthread_join(threads.writer, NULL)

    def start(self) -> None:
        """Start both threads. Call only once."""
        cdef SkeletonThreads* threads = self.skeleton.threads
        cdef int code
        if self.started:
            raise ValueError("already started")
        code = thread_start(&threads.writer, b"skeleton-log", 0, writer_body, self.skeleton)
        if code != 0:
            raise OSError(code, "the skeleton's log writer could not be started")
        code = thread_start(&threads.loop, b"skeleton-loop", 0, loop_body, self.skeleton)
        if code != 0:
            threads.stopping.store(1, memory_order_release)  # release: pairs with the writer's acquire
            wakeup_notify(&threads.writer_wakeup)
            pthread_join(threads.writer, NULL)
            raise OSError(code, "the skeleton's loop could not be started")
        self.started = True

    def measure(self, int32_t kind, size_t count) -> array:
        """Make `count` sequential calls without the GIL. Returns their latencies in ns."""
        cdef Skeleton* s = self.skeleton
        cdef SkeletonCall* call
        cdef bytes kept
        cdef int64_t* into
        cdef size_t i
        cdef int64_t begin_ns
        cdef int code = 0
        if kind not in (FRAME_READ, FRAME_WRITE):
            raise ValueError("the kind must be READ or WRITE")
        if not self.started or self.closed:
            raise ValueError("the skeleton is not running")
        kept = PyBytes_FromStringAndSize(NULL, count * sizeof(int64_t))
        into = <int64_t*> <char*> kept
        call = skeleton_call_new()
        if call == NULL:
            raise MemoryError("cannot allocate memory for a call")
        with nogil:
            for i in range(count):
                begin_ns = clock_monotonic_ns()
                code = call_once(s, call, kind)
                if code != 0:
                    break
                into[i] = clock_monotonic_ns() - begin_ns
            if code == 0:
                skeleton_call_free(call)    # otherwise the loop may still use it, so leak it
        if code != 0 or s.threads.failed.load(memory_order_relaxed):  # relaxed: only read after the run
            raise OSError(s.threads.failed.load(memory_order_relaxed) or code, "the skeleton failed")
        found = array("q")
        found.frombytes(kept)
        return found

    def call(self, int32_t kind) -> None:
        """Make one call, waiting without the GIL as an engine's callers do."""
        cdef Skeleton* s = self.skeleton
        cdef SkeletonCall* call
        cdef int code
        if kind not in (FRAME_READ, FRAME_WRITE):
            raise ValueError("the kind must be READ or WRITE")
        if not self.started or self.closed:
            raise ValueError("the skeleton is not running")
        call = skeleton_call_new()
        if call == NULL:
            raise MemoryError("cannot allocate memory for a call")
        with nogil:
            code = call_once(s, call, kind)
        if code != 0:
            raise OSError(code, "the skeleton failed")  # the loop may still use the call, so it is not freed
        skeleton_call_free(call)

    def close(self) -> None:
        """Stop the threads. Idempotent; leaves the descriptors open."""
        with nogil:
            self.stop()
