"""Exposes `_core/queue.pyx` to Python tests."""

cimport cython
from libc.stdint cimport uint64_t, uintptr_t
from libc.stdlib cimport free, malloc

from tenure._core.compiled cimport (
    PUSHED, PUSH_CLOSED, PushResult, Queue, queue_capacity, queue_close, queue_drained, queue_free, queue_open,
    queue_pop_batch, queue_push, queue_size,
)


cdef extern from *:
    """
    static inline tenure::Queue* queue_allocate() noexcept {
        return new (std::nothrow) tenure::Queue();
    }
    static inline void queue_deallocate(tenure::Queue* queue) noexcept { delete queue; }
    """
    Queue* queue_allocate() noexcept nogil
    void queue_deallocate(Queue* queue) noexcept nogil


@cython.final
cdef class PointerQueue:
    """A queue of numbers instead of pointers, for tests. Any thread may push; one thread pops."""

    def __cinit__(self, uint64_t capacity):
        self.queue = queue_allocate()
        if self.queue == NULL or not queue_open(self.queue, capacity):
            raise MemoryError("no memory for a queue")

    def __dealloc__(self):
        if self.queue != NULL:
            queue_free(self.queue)
            queue_deallocate(self.queue)

    def push(self, uintptr_t item) -> bool:
        """True when the number was queued, False when the queue is full; ValueError when it is closed."""
        cdef PushResult result = queue_push(self.queue, <void*> item)
        if result == PUSH_CLOSED:
            raise ValueError("the queue is closed")
        return result == PUSHED

    def pop_batch(self, size_t limit) -> list[int]:
        """Up to `limit` numbers, oldest first."""
        cdef size_t count, i
        limit = min(limit, queue_capacity(self.queue))
        cdef void** items = <void**> malloc((limit + 1) * sizeof(void*))
        if items == NULL:
            raise MemoryError()
        try:
            count = queue_pop_batch(self.queue, items, limit)
            return [<uintptr_t> items[i] for i in range(count)]
        finally:
            free(items)

    def close(self) -> None:
        """Refuse further pushes."""
        queue_close(self.queue)

    @property
    def drained(self) -> bool:
        """Whether the queue is closed and permanently empty."""
        return queue_drained(self.queue)

    @property
    def capacity(self) -> int:
        return queue_capacity(self.queue)

    def __len__(self) -> int:
        return queue_size(self.queue)
