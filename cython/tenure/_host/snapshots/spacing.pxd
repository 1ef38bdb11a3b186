# How much log a large store lets accumulate between two snapshots. Loop thread only.

from libc.stdint cimport uint64_t

from tenure._host.state.compiled cimport Member

# The memory that the member's store uses, which is also about the largest size of its snapshot. 0 for other state machines.
cdef uint64_t spacing_store_bytes(const Member* m) noexcept nogil
# The size of the log that pays for one snapshot of a store of `store_bytes`. 0 if the member's snapshots are not spaced.
cdef uint64_t spacing_bytes(const Member* m, uint64_t store_bytes) noexcept nogil
# The size of the log since the member's latest snapshot.
cdef uint64_t spacing_log_bytes(const Member* m) noexcept nogil
