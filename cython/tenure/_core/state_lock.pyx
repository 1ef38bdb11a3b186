"""`StateLock`: a readers-writer lock between the readers of a Python state machine and the thread that applies to it.

    word = WRITER_BIT | number of readers inside

A reader enters only while the bit is clear. The apply thread sets the bit first and then waits for the count to fall to
zero, so readers cannot starve it. A reader never waits here: it gets `BUSY`, and waits in its own way, as a thread, a
greenlet or a task.

One compiled call takes the lock, runs the reader's function and releases the lock. No signal handler can run between those
steps, so nothing leaves the lock held. The lock is reentrant: a nested read is not counted, and proceeds even if the bit is
set.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t
from libcpp.atomic cimport atomic, memory_order_acq_rel, memory_order_acquire, memory_order_relaxed, memory_order_release

from tenure._core.posix cimport futex_wait, futex_wake

import datetime
import types

from tenure.errors import InvalidArgument

cdef extern from * nogil:
    """
    struct HeldLocks { int count; void* locks[64]; };
    static thread_local HeldLocks held_locks;
    """
    cdef struct HeldLocks:
        int count
        void* locks[64]
    HeldLocks held_locks        # the locks that this thread holds as a reader

cdef enum:
    MAX_HELD_LOCKS = 64
    WRITER_BIT = 1 << 30

BUSY = object()
cdef object busy = BUSY
cdef object timedelta_type = datetime.timedelta
cdef object zero_duration = datetime.timedelta(0)
cdef object coroutine_type = types.CoroutineType
cdef object generator_type = types.GeneratorType
cdef object async_generator_type = types.AsyncGeneratorType


cdef inline int find_held_lock(const HeldLocks* held, const void* lock) noexcept nogil:
    cdef int i = held.count - 1
    while i >= 0 and held.locks[i] != lock:
        i -= 1
    return i


cdef int reject_lazy_result(object result) except -1:
    """Raise for a coroutine or a generator, whose code would run after the lock is released."""
    cdef object kind = type(result)
    if kind is coroutine_type:
        result.close()
    elif kind is not generator_type and kind is not async_generator_type:
        return 0
    raise InvalidArgument(
        f"function: it returned a {kind.__name__}, which would read the machine after the call has ended; "
        "use a plain function that returns its result, such as a list",
        field="function",
    )


@cython.final
cdef class StateLock:
    """A readers-writer lock around one machine, with the log index that the machine's state has reached."""

    cdef atomic[uint32_t] word
    cdef atomic[int64_t] reached
    cdef atomic[bint] is_overdue    # `drain` has timed out waiting for the current readers
    cdef object machine
    cdef object report_slow
    cdef object current_greenlet
    cdef object copy_result
    cdef set greenlets              # the greenlets that hold the lock as readers

    def __cinit__(self, machine, int64_t index, report_slow not None, current_greenlet=None, copy_result=None):
        """
        Args:
            report_slow: called with a reader's function if that function returns after `drain` has timed out.
            current_greenlet: under gevent, returns the caller's greenlet. Greenlets of one thread are different readers.
            copy_result: called under the read lock with each result but a scalar. Readers get what it returns.
        """
        self.word.store(0, memory_order_relaxed)            # relaxed, all three: not shared yet
        self.reached.store(index, memory_order_relaxed)
        self.is_overdue.store(False, memory_order_relaxed)
        self.machine = machine
        self.report_slow = report_slow
        self.current_greenlet = current_greenlet
        self.copy_result = copy_result
        self.greenlets = set()

    # ---- methods for readers

    cdef inline bint enter(self, int64_t index) noexcept:
        cdef uint32_t word = self.word.load(memory_order_relaxed)       # relaxed: the compare-and-swap verifies it
        while not word & WRITER_BIT:
            # acquire: pairs with the release in `unlock`, so the reader sees what was applied before
            if self.word.compare_exchange_weak(word, word + 1, memory_order_acquire, memory_order_relaxed):
                # acquire: pairs with the store of `reached` in `unlock`, so the state at that index is visible
                if self.reached.load(memory_order_acquire) >= index:
                    return True
                self.leave()
                break
        return False

    cdef inline bint leave(self) noexcept:
        """Release the read lock. Returns whether this reader kept the apply thread waiting for too long."""
        cdef bint was_overdue = self.is_overdue.load(memory_order_relaxed)  # relaxed: the flag only triggers a warning
        # release: pairs with `lock` and `drain`, so the reader's loads come before the next command's stores
        if self.word.fetch_sub(1, memory_order_release) == WRITER_BIT + 1:
            futex_wake(&self.word, 1)
        return was_overdue

    cdef inline object finish(self, object result):
        if type(result) is int or type(result) is str or result is None or type(result) is bool or type(result) is float:
            return result
        reject_lazy_result(result)
        return result if self.copy_result is None else self.copy_result(result)

    cdef object call(self, object function, int64_t index):
        """Run `function(machine)` under the read lock, or return `BUSY` if the state is changing or behind `index`.

        With a negative `index`, the call succeeds only if the caller already holds the read lock.
        """
        cdef HeldLocks* held = &held_locks
        cdef int position
        if self.current_greenlet is not None:
            return self.call_from_greenlet(function, index)
        if find_held_lock(held, <void*>self) >= 0:
            return self.finish(function(self.machine))
        if held.count == MAX_HELD_LOCKS:
            raise InvalidArgument(f"function: cannot nest reads of more than {MAX_HELD_LOCKS} machines", field="function")
        if index < 0 or not self.enter(index):
            return busy
        held.locks[held.count] = <void*>self
        held.count += 1
        try:
            return self.finish(function(self.machine))
        finally:
            # Search for the lock: it need not be the last in the list if the function has switched greenlets.
            position = find_held_lock(held, <void*>self)
            held.count -= 1
            held.locks[position] = held.locks[held.count]
            if self.leave():
                self.report_slow(function)

    cdef object call_from_greenlet(self, object function, int64_t index):
        cdef object greenlet = self.current_greenlet()
        if greenlet in self.greenlets:
            return self.finish(function(self.machine))
        if index < 0 or not self.enter(index):
            return busy
        try:
            self.greenlets.add(greenlet)
            return self.finish(function(self.machine))
        finally:
            self.greenlets.discard(greenlet)
            if self.leave():
                self.report_slow(function)

    def try_call(self, function, int64_t index):
        """Return `function(machine)`, or `BUSY` without calling it while the state is changing or is behind `index`.

        With a negative `index`, the call succeeds only if the caller already holds the read lock.
        """
        return self.call(function, index)

    def admits(self, int64_t index) -> bool:
        """Whether `try_call` would succeed now, for `index` >= 0 and a caller without the read lock."""
        # relaxed, both loads: the result is only a hint, and `try_call` checks again
        return not self.word.load(memory_order_relaxed) & WRITER_BIT and self.reached.load(memory_order_relaxed) >= index

    def is_reading(self) -> bool:
        """Whether the caller is inside a function that `try_call` has called."""
        if self.current_greenlet is not None:
            return self.current_greenlet() in self.greenlets
        return find_held_lock(&held_locks, <void*>self) >= 0

    # ---- methods for the writer, the thread that applies commands

    def lock(self) -> bool:
        """Keep new readers out, without waiting. Returns True if no reader holds the lock.

        After False, `drain` must succeed before the caller changes the state machine.
        """
        # acq_rel: pairs with the release in `leave`, so finished reads come before the changes to the state. A reader that
        # finds WRITER_BIT set never enters.
        return self.word.fetch_or(WRITER_BIT, memory_order_acq_rel) & ~WRITER_BIT == 0

    def drain(self, int64_t limit_ns) -> bool:
        """Wait for the last reader to leave. Returns False after `limit_ns`."""
        cdef int64_t deadline_ns = clock_monotonic_ns() + limit_ns
        cdef uint32_t word
        with nogil:
            while True:
                # acquire: pairs with the release in `leave`, so finished reads come before the changes to the state
                word = self.word.load(memory_order_acquire)
                if word == WRITER_BIT or clock_monotonic_ns() >= deadline_ns:
                    break
                futex_wait(&self.word, word, deadline_ns)
        self.is_overdue.store(word != WRITER_BIT, memory_order_relaxed)  # relaxed: the flag only triggers a warning
        return word == WRITER_BIT

    def unlock(self, int64_t index) -> None:
        """Record that the state has reached `index`, and admit readers again.

        Call only when no command is half applied. An earlier call of `lock` is not required.
        """
        # release, both writes: they pair with the acquires in `enter`, so a reader sees everything that was applied
        self.reached.store(index, memory_order_release)
        self.word.fetch_and(~<uint32_t>WRITER_BIT, memory_order_release)


cdef inline bint is_duration(object given) except -1:
    return type(given) is not bool and isinstance(given, (float, int, timedelta_type))


cdef inline bint is_valid_age(object given) except -1:
    if isinstance(given, (float, int)):
        return type(given) is not bool and given >= 0
    return isinstance(given, timedelta_type) and given >= zero_duration


@cython.final
cdef class LeasedRead:
    """The fast path of `Coordinator.read`, as one compiled call.

    It serves reads while a lease or a grant is valid and nothing is being applied. Other reads go to `fall_back`.
    """

    cdef ClosableFence fence
    cdef StateLock lock
    cdef object fall_back

    def __cinit__(self, ClosableFence fence not None, StateLock lock not None, fall_back not None):
        self.fence = fence
        self.lock = lock
        self.fall_back = fall_back

    def read(self, function, *, timeout=None, max_age=None):
        """Return `function(machine)` for a current state between two commands. The result is linearizable.

        Under a lease or a grant, no message is sent. Readers run concurrently, but no command is applied until the function
        returns. So keep it short, and let it return a copy of anything that commands change. A `read` inside the function
        sees the same state.

        Args:
            function: a plain function that takes the state machine and does not change it. It is called once.
            timeout: seconds to wait for the function to be called, or None for the engine's default.
            max_age: seconds by which the state may be behind the group, so that a follower need not ask the leader.

        Raises:
            Timeout: no quorum confirmed, or the machine was not free, in time. The function was not called.
            InvalidArgument: the function is a coroutine or a generator, or the engine is not a `NativeEngine` with a
                state machine written in Python.
        """
        cdef Cover cover
        if (timeout is None or is_duration(timeout)) and (max_age is None or is_valid_age(max_age)):
            cover = cover_unless_closed(self.fence)
            if covers_all_keys(cover):
                result = self.lock.call(function, cover.applied)
                if result is not busy:
                    count_hit(&self.fence.fence.counts)
                    return result
        return self.fall_back(function, timeout, max_age)
