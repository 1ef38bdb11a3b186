# The size limits of effects.

from libc.stdint cimport uint32_t, uint64_t

# Whether a value may change from `before` bytes to `size` bytes. Checks the size limits of a value
# (`Head.max_value_size`) and of the log entry. A value that is already too large may keep its size, or shrink. If not
# allowed, sets `Head.rejected_size`.
cdef bint check_value_size(Head* h, uint32_t database, uint64_t size, uint64_t before) noexcept nogil
