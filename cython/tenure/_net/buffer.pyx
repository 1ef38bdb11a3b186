"""Grows and compacts a `Buffer`."""

from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memmove

cdef enum:
    MIN_BUFFER_BYTES = 4096


cdef char* buffer_reserve(Buffer* buffer, size_t count, size_t limit) noexcept nogil:
    cdef size_t size = buffer_size(buffer), grown
    cdef char* moved
    if count > limit or size > limit - count:
        return NULL
    if buffer_free_bytes(buffer) >= count:
        return buffer.data + buffer.end
    if size + count <= buffer.capacity and buffer.begin >= size:
        memmove(buffer.data, buffer.data + buffer.begin, size)
    else:
        # with a capacity of twice the limit, compaction always suffices, so never grow beyond that
        grown = max(buffer.capacity * 2, <size_t>MIN_BUFFER_BYTES)
        if grown > limit * 2:
            grown = limit * 2
        if grown < size + count:
            grown = size + count
        moved = <char*>malloc(grown)
        if moved == NULL:
            return NULL
        if size:
            memcpy(moved, buffer.data + buffer.begin, size)
        free(buffer.data)
        buffer.data = moved
        buffer.capacity = grown
    buffer.begin = 0
    buffer.end = size
    return buffer.data + size


cdef void buffer_release(Buffer* buffer) noexcept nogil:
    free(buffer.data)
    buffer.data = NULL
    buffer.begin = buffer.end = buffer.capacity = 0
