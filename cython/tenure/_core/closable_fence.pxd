"""A fence that one of its users may close for itself, while the member and its other users go on. Any thread."""

from libcpp.atomic cimport atomic, memory_order_relaxed

from tenure._core.fence cimport Fence, fence


cdef class ClosableFence:
    cdef Fence fence
    cdef atomic[bint] closed


cdef inline bint covers(ClosableFence closable) noexcept:
    """Whether the lease covers this instant, as `fence` says; what is read afterwards is as new as the applied index."""
    # relaxed: a read that begins after `close` has returned is already ordered after it
    return not closable.closed.load(memory_order_relaxed) and fence(closable.fence.lease, closable.fence.applied) >= 0
