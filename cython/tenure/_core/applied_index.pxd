# The published applied index of a member: one writer, any number of readers and waiters.
#
# The writer is the thread that applies entries. A reader needs one load. A waiter sleeps until the index it wants was
# applied, the member failed, or its timeout expires.

from libc.stdint cimport int32_t, int64_t, uint32_t
from libcpp.atomic cimport atomic


cdef extern from "tenure/_core/applied_index.hpp" namespace "tenure" nogil:
    const int64_t NO_WAITERS

    cdef cppclass AppliedWord:
        atomic[int64_t] index
        atomic[int64_t] received
        atomic[int64_t] fresh_ns
        atomic[int64_t] lowest_wanted
        atomic[uint32_t] round
        atomic[int32_t] failure

    AppliedWord* applied_new() noexcept                  # starts at index 0 with one reference; null if out of memory
    AppliedWord* applied_retain(AppliedWord* applied) noexcept
    void applied_release(AppliedWord* applied) noexcept
    int64_t applied_load(const AppliedWord* applied) noexcept


cpdef enum WaitResult:
    WAIT_REACHED = 0                                      # the index was applied
    WAIT_TIMED_OUT = 1
    WAIT_FAILED = 2                                       # the member failed or closed; see `applied_failure`
    WAIT_INTERRUPTED = 3                                  # a signal arrived; handle it and call again


# Publishes `index` and wakes its waiters. Call it only on the applying thread. An index that is not above the published one
# is ignored.
cdef void applied_publish(AppliedWord* applied, int64_t index) noexcept nogil

# Marks the member as failed, from any thread. All current and future waiters get WAIT_FAILED unless their index was
# applied. Only the first code is kept.
cdef void applied_fail(AppliedWord* applied, int32_t code) noexcept nogil


cdef class AppliedIndex:
    cdef AppliedWord* applied                            # this object owns one reference; the pointer is set only once

    @staticmethod
    cdef AppliedIndex wrap(AppliedWord* applied)       # the wrapper takes its own reference to `applied`
