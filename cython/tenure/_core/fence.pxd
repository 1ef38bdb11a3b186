"""The fence of a lease read: checks the lease and returns the applied index. Any thread; defined in `fence.hpp`."""

from libc.stdint cimport int64_t
from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._core.applied_index cimport AppliedWord
from tenure._core.lease cimport LeaseWord


cdef extern from "tenure/_core/fence.hpp" namespace "tenure" nogil:
    cdef cppclass FenceHandle:
        LeaseWord* lease
        AppliedWord* applied

    int64_t fence(LeaseWord* lease, AppliedWord* applied) noexcept       # the applied index, or -1
    FenceHandle* fence_new(LeaseWord* lease, AppliedWord* applied) noexcept
    FenceHandle* fence_retain(FenceHandle* handle) noexcept
    void fence_release(FenceHandle* handle) noexcept


cdef class Fence:
    cdef LeaseWord* lease                                 # borrowed from the handle: saves a step on the hot path
    cdef AppliedWord* applied
    cdef FenceHandle* handle                              # one reference, set once

    @staticmethod
    cdef Fence wrap(LeaseWord* lease, AppliedWord* applied)


cdef class FencedRead:
    cdef Fence fence
    cdef object fall_back                                 # set once


cdef class ClosableFence:
    cdef Fence fence
    cdef atomic[bint] closed
    cdef readonly object read_handle                      # the same user's `ReadHandle`, or None; set once


cdef inline bint covers(ClosableFence closable) noexcept:
    """Whether the lease covers this instant, as `fence` says; what is read afterwards is as new as the applied index."""
    # relaxed: a read that begins after `close` has returned is already ordered after it
    return not closable.closed.load(memory_order_relaxed) and fence(closable.fence.lease, closable.fence.applied) >= 0
