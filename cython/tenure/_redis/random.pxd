"""Random numbers for commands such as SPOP. Their changes are logged as effects, so members need not draw the same."""

from libc.stdint cimport uint64_t

cdef uint64_t random_below(uint64_t bound) noexcept nogil       # bound > 0; any thread
# `count` different numbers below `all`, in no order; all of them when there are fewer. The caller frees. Null without memory.
cdef uint64_t* sample_ranks(uint64_t all, uint64_t count) noexcept nogil
