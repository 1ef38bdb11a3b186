# A bounded, non-blocking queue of pointers, for any number of producers and one consumer.

from libc.stdint cimport int64_t, uint64_t
from libcpp.atomic cimport atomic, memory_order_relaxed


cdef extern from "tenure/_core/queue.hpp" namespace "tenure" nogil:
    const uint64_t QUEUE_CLOSED_BIT

    cdef cppclass QueueCell:
        atomic[uint64_t] turn
        void* item

    cdef cppclass Queue:
        atomic[uint64_t] tail
        atomic[uint64_t] head
        QueueCell* cells
        uint64_t mask

    # Allocates the cells; the capacity is rounded up to a power of two. Returns False if out of memory.
    bint queue_open(Queue* queue, uint64_t capacity) noexcept
    void queue_free(Queue* queue) noexcept                        # call it only when no thread uses the queue


cdef enum PushResult:
    PUSHED = 0
    PUSH_FULL = 1
    PUSH_CLOSED = 2


# Appends an item, from any thread. After PUSHED the consumer owns the item; otherwise the caller still does.
cdef PushResult queue_push(Queue* queue, void* item) noexcept nogil

# Consumer only. Takes up to `limit` items in order and returns their count, which is 0 if the queue was never opened.
cdef size_t queue_pop_batch(Queue* queue, void** items, size_t limit) noexcept nogil

# Closes the queue, from any thread. Pushes that begin afterwards are refused; items already pushed can still be popped.
cdef void queue_close(Queue* queue) noexcept nogil

# Consumer only. Whether the queue is closed and every item has been popped.
cdef bint queue_drained(Queue* queue) noexcept nogil

# Counts the items in the queue, including pushes in progress. Thread-safe, but exact only while no thread pushes or pops.
cdef inline size_t queue_size(Queue* queue) noexcept nogil:
    # relaxed: statistics; an inconsistent pair of loads is clamped to the valid range
    cdef uint64_t head = queue.head.load(memory_order_relaxed)
    cdef uint64_t tail = queue.tail.load(memory_order_relaxed) & ~QUEUE_CLOSED_BIT
    return <size_t> min(max(<int64_t> (tail - head), 0), <int64_t> (queue.mask + 1))

cdef size_t queue_capacity(Queue* queue) noexcept nogil
