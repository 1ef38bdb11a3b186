# Helpers for ranges of sorted sets, used by other modules.

from libc.stdint cimport int64_t

from tenure._redis.compiled cimport Call

# Returns how many members a ZREMRANGEBY* command would remove from `c.root`, or -1 for any other command.
cdef int64_t count_range_removals(Call* c) noexcept nogil
