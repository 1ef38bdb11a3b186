# The fence, the check before a local read: tests the lease or a grant, and returns the applied index.
#
# Any thread may call it. See `fence.hpp`.
#
# A *grant* is a lease that the leader gives to a follower (_raft/granting.pyx). A *hit* is a read that a lease or a grant
# allowed. A *miss* is a read that had to ask a quorum.

from libc.stdint cimport int64_t, uint64_t
from libcpp.atomic cimport atomic, memory_order_relaxed


cdef extern from "tenure/_core/fence.hpp" namespace "tenure" nogil:
    cdef cppclass FenceHandle:
        LeaseWord* lease
        LeaseWord* grant
        AppliedWord* applied

    cdef struct Cover:
        int64_t applied
        int64_t received

    bint is_whole(Cover cover) noexcept
    Cover cover_of(
        const LeaseWord* lease, const LeaseWord* grant, const atomic[int64_t]* applied,
        const atomic[int64_t]* received) noexcept
    Cover cover_here(const LeaseWord* lease, const LeaseWord* grant, const AppliedWord* applied) noexcept
    int64_t fence(LeaseWord* lease, AppliedWord* applied) noexcept       # the applied index; -1 without a valid lease
    FenceHandle* fence_new(LeaseWord* lease, LeaseWord* grant, AppliedWord* applied) noexcept
    FenceHandle* fence_retain(FenceHandle* handle) noexcept
    void fence_release(FenceHandle* handle) noexcept


cdef extern from "tenure/_core/read_counts.hpp" namespace "tenure" nogil:
    cdef struct ReadCounts:
        pass

    void count_hit(ReadCounts* counts) noexcept
    void count_miss(ReadCounts* counts) noexcept
    uint64_t hits_of(const ReadCounts* counts) noexcept
    uint64_t misses_of(const ReadCounts* counts) noexcept


cdef class Fence:
    # a copy of `handle`'s pointer, without a reference of its own; saves an indirection on the hot path
    cdef LeaseWord* lease
    cdef LeaseWord* grant
    cdef AppliedWord* applied
    cdef FenceHandle* handle                              # this object owns one reference; the pointer is set only once
    # counts the reads from Python that a lease or a grant covered (hits), and those that asked a quorum (misses)
    cdef ReadCounts counts

    @staticmethod
    cdef Fence wrap(LeaseWord* lease, LeaseWord* grant, AppliedWord* applied)


cdef class FencedRead:
    cdef Fence fence
    cdef object fall_back                                 # called when a read cannot be served locally; set only once


cdef class ClosableFence:
    cdef Fence fence
    cdef atomic[bint] closed
    # The `ReadHandle` (read_source.pyx) through which C callers read, or None. Closing this fence also closes the
    # handle. Set only once.
    cdef readonly object read_handle


cdef inline Cover cover_unless_closed(ClosableFence closable) noexcept:
    # relaxed: a read that begins after `close` has returned is already ordered after it
    if closable.closed.load(memory_order_relaxed):
        return Cover(-1, 0)
    return cover_here(closable.fence.lease, closable.fence.grant, closable.fence.applied)
