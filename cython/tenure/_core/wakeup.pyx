"""The two wakeups: a binary semaphore on a futex word, and an eventfd that is written only when its loop sleeps.

Waking a thread is the most expensive step of a request, so a thread that is awake is never woken. In both protocols the
sleeper announces that it will sleep, and the notifier checks that, each with a read-modify-write on the same word. These
two operations are ordered. If the notifier's comes first, the sleeper synchronizes with it and finds the queued work.
Otherwise the notifier sees that it must wake the sleeper. No separate memory barrier is needed.

The *loop* is a thread that sleeps in epoll. It is *armed* from its announcement until it is notified or disarms.
"""

from libc.stdint cimport uint64_t
from libcpp.atomic cimport memory_order_acq_rel, memory_order_acquire, memory_order_relaxed, memory_order_release

from tenure._core.posix cimport (
    EFD_CLOEXEC, EFD_NONBLOCK, EINTR, ETIMEDOUT, close, errno, eventfd, futex_wait, futex_wake, read, write,
)

cdef enum:
    WAKEUP_IDLE = 0
    WAKEUP_NOTIFIED = 1
    WAKEUP_ASLEEP = 2


cdef void wakeup_notify(Wakeup* wakeup) noexcept nogil:
    # release: the sleeper sees what this thread wrote before notifying. No acquire is needed, because the old state
    # only decides whether to call `futex_wake`.
    if wakeup.state.exchange(WAKEUP_NOTIFIED, memory_order_release) == WAKEUP_ASLEEP:
        futex_wake(&wakeup.state, 1)


cdef bint wakeup_wait(Wakeup* wakeup, int64_t deadline_ns) noexcept nogil:
    cdef uint32_t seen = WAKEUP_IDLE
    cdef bint timed_out = False
    # acquire: pairs with the exchange in `wakeup_notify`, both if the swap succeeds and if it finds a notification
    if not wakeup.state.compare_exchange_strong(seen, WAKEUP_ASLEEP, memory_order_acquire):
        # acquire: consumes the notification, and makes the notifier's earlier writes visible
        return wakeup.state.exchange(WAKEUP_IDLE, memory_order_acquire) == WAKEUP_NOTIFIED
    while not timed_out:
        timed_out = futex_wait(&wakeup.state, WAKEUP_ASLEEP, deadline_ns) == ETIMEDOUT
        # acquire: pairs with the exchange in `wakeup_notify`
        if wakeup.state.load(memory_order_acquire) == WAKEUP_NOTIFIED:
            break
    # acquire: consumes the notification with the notifier's earlier writes, even if the deadline has passed as well
    return wakeup.state.exchange(WAKEUP_IDLE, memory_order_acquire) == WAKEUP_NOTIFIED


cdef int loop_wakeup_open(LoopWakeup* wakeup) noexcept nogil:
    # relaxed: not shared yet
    wakeup.armed.store(0, memory_order_relaxed)
    wakeup.descriptor = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)
    return 0 if wakeup.descriptor >= 0 else errno


cdef void loop_wakeup_close(LoopWakeup* wakeup) noexcept nogil:
    if wakeup.descriptor >= 0:
        close(wakeup.descriptor)
        wakeup.descriptor = -1


cdef void loop_wakeup_arm(LoopWakeup* wakeup) noexcept nogil:
    # acq_rel: pairs with the exchange in `loop_wakeup_notify`, so the work of every notifier that found the loop unarmed is
    # visible
    wakeup.armed.exchange(1, memory_order_acq_rel)


cdef void loop_wakeup_disarm(LoopWakeup* wakeup) noexcept nogil:
    # acq_rel: pairs with the exchange in `loop_wakeup_notify`. A plain store would end the release sequence on `armed`. The
    # next `loop_wakeup_arm` could then miss the work of a notifier that found the loop unarmed before this point.
    wakeup.armed.exchange(0, memory_order_acq_rel)


cdef void loop_wakeup_drain(LoopWakeup* wakeup) noexcept nogil:
    cdef uint64_t count
    # one read empties an eventfd; EAGAIN means that it was empty
    while read(wakeup.descriptor, &count, sizeof(count)) < 0 and errno == EINTR:
        pass


cdef bint loop_wakeup_notify(LoopWakeup* wakeup) noexcept nogil:
    cdef uint64_t one = 1
    # acq_rel: the work that this thread has queued is visible when the loop next checks its queues. The exchange also
    # clears `armed`, so of several notifiers only the first writes to the eventfd.
    if wakeup.armed.exchange(0, memory_order_acq_rel) == 0:
        return False
    # EAGAIN is ignored: the eventfd's counter is then full, so the descriptor is readable and the loop wakes anyway
    while write(wakeup.descriptor, &one, sizeof(one)) < 0 and errno == EINTR:
        pass
    return True
