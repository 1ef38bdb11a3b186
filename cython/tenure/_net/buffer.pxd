# A growable FIFO byte buffer. A zeroed struct is an empty buffer.
#
# Consuming only advances an index. The buffer is compacted only when it needs space and at least as many bytes have been
# consumed as remain, so copying is amortized O(1) per byte. Not thread-safe. Failures are reported as null pointers.


cdef struct Buffer:
    char* data
    size_t begin                # first byte not consumed
    size_t end                  # just after the last byte written
    size_t capacity             # begin <= end <= capacity


# Reserves `count` (not 0) more bytes at the end. Returns null if that would exceed `limit`, or if out of memory.
cdef char* buffer_reserve(Buffer* buffer, size_t count, size_t limit) noexcept nogil
cdef void buffer_release(Buffer* buffer) noexcept nogil


cdef inline size_t buffer_size(const Buffer* buffer) noexcept nogil:
    return buffer.end - buffer.begin


cdef inline size_t buffer_free_bytes(const Buffer* buffer) noexcept nogil:
    """How many bytes fit at the end without growing."""
    return buffer.capacity - buffer.end


cdef inline char* buffer_front(const Buffer* buffer) noexcept nogil:
    return buffer.data + buffer.begin


cdef inline void buffer_commit(Buffer* buffer, size_t count) noexcept nogil:
    """Mark `count` of the reserved bytes as written."""
    buffer.end += count


cdef inline void buffer_consume(Buffer* buffer, size_t count) noexcept nogil:
    buffer.begin += count
    if buffer.begin == buffer.end:
        buffer.begin = buffer.end = 0
