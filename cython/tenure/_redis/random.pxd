# Random numbers for commands such as SPOP. The log holds the effects, so members need not draw the same numbers.

from libc.stdint cimport uint64_t

cdef uint64_t random_below(uint64_t bound) noexcept nogil       # bound > 0; thread-safe
# Returns `count` distinct numbers below `all` in random order, or all of them if `all` is less than `count`. The caller frees
# the array. Returns null if out of memory.
cdef uint64_t* sample_ranks(uint64_t all, uint64_t count) noexcept nogil
