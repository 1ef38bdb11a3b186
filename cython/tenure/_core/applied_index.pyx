"""The applied index: published by the thread that applies, awaited by threads that need an entry's effects.

Waiters record the smallest awaited index in `lowest_wanted`. The writer makes a system call only when that index is
reached, and then one for all waiters: it resets `lowest_wanted` to NO_WAITERS, increments `round`, and wakes the
threads that sleep on the old round. Waiters whose index is not reached yet register again.

Why no wakeup is lost. A waiter (1) reads `round`, (2) registers its index, (3) reads the applied index, and (4) sleeps
unless `round` has changed. The writer (a) stores the applied index, (b) reads `lowest_wanted`, (c) resets it, (d)
increments `round`, and (e) wakes. Steps 2, 3, a and b are sequentially consistent: either b sees the registration, or 3
sees the index. A registration between b and c is erased unseen, but then d comes after 1, so 4 does not sleep. A
registration after c counts for the next publication.

The *lease clock* is the monotonic clock that keeps counting during a suspend (clock.hpp).
"""

cimport cython
from cpython.exc cimport PyErr_CheckSignals
from libc.stdint cimport INT64_MAX
from libcpp.atomic cimport memory_order_acquire, memory_order_relaxed, memory_order_release, memory_order_seq_cst

from tenure._core.posix cimport EINTR, ETIMEDOUT, futex_wait, futex_wake_all

import threading

cdef int64_t SLICE_NS = 50_000_000                        # the main thread checks for signals this often while it waits


cdef void wake_all(AppliedWord* applied) noexcept nogil:
    # seq_cst: the reset is totally ordered with the registrations in `applied_wait` (step c in the module docstring)
    applied.lowest_wanted.exchange(NO_WAITERS, memory_order_seq_cst)
    # release: pairs with the load of `round` in `applied_wait`, so a waiter that sees the new round sees the new index
    applied.round.fetch_add(1, memory_order_release)
    futex_wake_all(&applied.round)


cdef void applied_publish(AppliedWord* applied, int64_t index) noexcept nogil:
    # relaxed: only this thread writes the index
    if index <= applied.index.load(memory_order_relaxed):
        return
    # seq_cst: pairs with the loads of the index, so a reader that sees the new index also sees the entries' effects
    applied.index.store(index, memory_order_seq_cst)
    # seq_cst: either this load sees the index that a waiter wants, or that waiter sees the store above
    if index >= applied.lowest_wanted.load(memory_order_seq_cst):
        wake_all(applied)


cdef void applied_fail(AppliedWord* applied, int32_t code) noexcept nogil:
    cdef int32_t alive = 0
    # seq_cst: pairs with the load of `failure` in `applied_wait`, so a waiter either sees the failure or is woken
    applied.failure.compare_exchange_strong(alive, code if code != 0 else -1, memory_order_seq_cst)
    wake_all(applied)


cdef int32_t applied_failure(AppliedWord* applied) noexcept nogil:
    # acquire: pairs with the swap in `applied_fail`, so what the failing thread wrote before that swap is visible
    return applied.failure.load(memory_order_acquire)


cdef WaitResult applied_wait(AppliedWord* applied, int64_t index, int64_t deadline_ns) noexcept nogil:
    """Waits until `index` is applied. Any thread may call it, but never with the GIL held. The deadline is an instant of
    CLOCK_MONOTONIC; a negative one means no timeout.
    """
    cdef uint32_t round
    cdef int64_t lowest
    cdef int result
    # `applied_load` is an acquire, so the caller sees the effects of every entry up to the index
    if applied_load(applied) >= index:
        return WAIT_REACHED
    while True:
        # acquire: pairs with the increment of `round` in `wake_all` (step 1 in the module docstring)
        round = applied.round.load(memory_order_acquire)
        # relaxed: only a first guess, which the compare-and-swap below corrects
        lowest = applied.lowest_wanted.load(memory_order_relaxed)
        # seq_cst: registers the awaited index for `applied_publish` to see (step 2 in the module docstring). Even an
        # unchanged value is written, so that the registration is part of the total order.
        while not applied.lowest_wanted.compare_exchange_weak(lowest, min(lowest, index), memory_order_seq_cst):
            pass
        # seq_cst: either this load sees the new index, or `applied_publish` sees this waiter's registration (step 3 in
        # the module docstring)
        if applied.index.load(memory_order_seq_cst) >= index:
            return WAIT_REACHED
        # seq_cst: pairs with the swap in `applied_fail`, so this thread either sees the failure or is woken
        if applied.failure.load(memory_order_seq_cst) != 0:
            return WAIT_FAILED
        result = futex_wait(&applied.round, round, deadline_ns)
        if applied_load(applied) >= index:
            return WAIT_REACHED
        if result == ETIMEDOUT:
            return WAIT_TIMED_OUT
        if result == EINTR:
            return WAIT_INTERRUPTED


@cython.final
cdef class AppliedIndex:
    """An applied index that threads publish, read and wait for.

    One thread publishes; any thread may call the rest. Waiting releases the GIL.
    """

    def __cinit__(self):
        self.applied = applied_new()
        if self.applied == NULL:
            raise MemoryError("no memory for an applied index")

    def __dealloc__(self):
        applied_release(self.applied)

    @staticmethod
    cdef AppliedIndex wrap(AppliedWord* applied):
        cdef AppliedIndex wrapped = AppliedIndex.__new__(AppliedIndex)
        applied_release(wrapped.applied)
        wrapped.applied = applied_retain(applied)
        return wrapped

    @property
    def index(self) -> int:
        """The greatest index whose effects are visible."""
        return applied_load(self.applied)

    @property
    def fresh_ns(self) -> int:
        """An instant of the lease clock: `index` includes every entry committed before that instant. 0 if unknown.

        Only members whose state machine is written in Python publish this instant.
        """
        # acquire: the writer publishes `index` before `fresh_ns`, so a later load of `index` is at least this fresh
        return self.applied.fresh_ns.load(memory_order_acquire)

    @property
    def failure(self) -> int:
        """The code that was passed to `fail`; 0 if `fail` has not been called."""
        return applied_failure(self.applied)

    def publish(self, int64_t index) -> None:
        """Announce that everything up to `index` is applied; a smaller index than before is ignored. One thread only."""
        applied_publish(self.applied, index)

    def fail(self, int32_t code) -> None:
        """Make all current and future waits fail, unless their index is applied. Only the first `code` is kept."""
        applied_fail(self.applied, code)

    def wait(self, int64_t index, timeout_ns: int | None = None) -> WaitResult:
        """Wait until `index` is applied, at most `timeout_ns` nanoseconds (None: without limit).

        Returns `WAIT_REACHED`, `WAIT_TIMED_OUT` or `WAIT_FAILED`. Ctrl-C ends the wait of the main thread.
        """
        cdef WaitResult result
        cdef bint sliced
        cdef int64_t now_ns, slice_end_ns, deadline_ns = INT64_MAX
        if applied_load(self.applied) >= index:
            return WAIT_REACHED
        if timeout_ns is not None:
            now_ns = clock_monotonic_ns()
            deadline_ns = now_ns + min(max(timeout_ns, 0), INT64_MAX - now_ns)
        # The main thread sleeps in short slices and checks for signals in between. Only that thread runs Python's signal
        # handlers, and a signal does not interrupt its sleep if it arrives just before, or on another thread.
        sliced = threading.get_ident() == threading.main_thread().ident
        while True:
            slice_end_ns = min(deadline_ns, clock_monotonic_ns() + SLICE_NS) if sliced else deadline_ns
            with nogil:
                result = applied_wait(self.applied, index, slice_end_ns)
            if result == WAIT_REACHED or result == WAIT_FAILED:
                return result
            if result == WAIT_TIMED_OUT and slice_end_ns == deadline_ns:
                return result
            PyErr_CheckSignals()
