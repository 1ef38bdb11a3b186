"""A queue that allocates in blocks, so that every operation stays fast as it grows. Zeroed memory is an empty queue."""

from libc.stdint cimport uint64_t


cdef extern from "tenure/_store/tree/block_queue.hpp" namespace "tenure" nogil:
    cdef cppclass BlockQueue[T]:
        uint64_t first              # position of the first element; an element keeps its position while it is queued
        uint64_t end                # position after the last element
        bint empty() noexcept
        uint64_t size() noexcept
        T& operator[](uint64_t position) noexcept
        bint reserve(uint64_t count) noexcept       # reserves capacity for `count` more elements; False if out of memory
        void add(const T& value) noexcept           # appends; the caller must have reserved capacity
        bint push(const T& value) noexcept
        void drop_first() noexcept
        void drop_last() noexcept
        void release() noexcept
