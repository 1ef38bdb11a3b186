"""Keeps the membership of a host's other groups in sync with its first group. Loop thread only."""

from libc.stdint cimport int64_t

from tenure._host.member cimport Member

# Call periodically for each member `m` of another group. `own` is the first group's member.
cdef void group_sync_tick(Member* m, const Member* own, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
