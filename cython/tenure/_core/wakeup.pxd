# Waking a thread: `Wakeup` for one that sleeps on a futex, `LoopWakeup` for one that sleeps in epoll.
#
# Both belong to one sleeping thread; any thread may notify. A notification that comes while the thread is awake is kept
# (once), and costs no system call. What the notifier did before it notified is visible to the sleeper afterwards.

from libc.stdint cimport int64_t, uint32_t
from libcpp.atomic cimport atomic


cdef extern from "tenure/_core/wakeup.hpp" namespace "tenure" nogil:
    cdef cppclass Wakeup:
        atomic[uint32_t] state

    cdef cppclass LoopWakeup:
        atomic[uint32_t] armed
        int descriptor


# Wakes the owning thread, or makes its next wait return at once. Any thread may call this.
cdef void wakeup_notify(Wakeup* wakeup) noexcept nogil

# Sleeps until a notification arrives, consumes it, and returns True. Returns False if the deadline passes first; that is an
# instant of CLOCK_MONOTONIC, negative for none. Signals do not end the wait. Only the owning thread may call this.
cdef bint wakeup_wait(Wakeup* wakeup, int64_t deadline_ns) noexcept nogil


# Opens the eventfd, and returns 0 or an errno. The owning thread calls this, and adds the descriptor to epoll for EPOLLIN.
cdef int loop_wakeup_open(LoopWakeup* wakeup) noexcept nogil
cdef void loop_wakeup_close(LoopWakeup* wakeup) noexcept nogil

# To sleep, the owning thread must arm the wakeup, check its queues once more, sleep only if they are empty, and disarm.
cdef void loop_wakeup_arm(LoopWakeup* wakeup) noexcept nogil
cdef void loop_wakeup_disarm(LoopWakeup* wakeup) noexcept nogil

# Empties the eventfd. The owning thread calls this when epoll reports the descriptor as readable.
cdef void loop_wakeup_drain(LoopWakeup* wakeup) noexcept nogil

# Wakes the loop if it is armed. Any thread calls this after it has queued work. Returns whether it wrote to the eventfd.
cdef bint loop_wakeup_notify(LoopWakeup* wakeup) noexcept nogil
