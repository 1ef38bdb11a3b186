# What other folders need to know about ranges of sorted sets.

from libc.stdint cimport int64_t

from tenure._redis.compiled cimport Call

# Returns how many members a ZREMRANGEBY* command would remove from `c.root`, or -1 for any other command.
cdef int64_t removed_by_range(Call* c) noexcept nogil
