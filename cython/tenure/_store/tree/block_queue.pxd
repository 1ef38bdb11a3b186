"""A queue whose memory comes in blocks: no call takes long, however much is in it. A zeroed struct holds an empty one."""

from libc.stdint cimport uint64_t


cdef extern from "tenure/_store/tree/block_queue.hpp" namespace "tenure" nogil:
    cdef cppclass BlockQueue[T]:
        uint64_t first              # position of the first element; positions never change
        uint64_t end                # position after the last element
        bint empty() noexcept
        uint64_t size() noexcept
        T& operator[](uint64_t position) noexcept
        bint reserve(uint64_t count) noexcept       # room for `count` more elements
        void add(const T& value) noexcept           # only after `reserve`
        bint push(const T& value) noexcept
        void drop_first() noexcept
        void drop_last() noexcept
        void release() noexcept
