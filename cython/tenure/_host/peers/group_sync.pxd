# Keeps the membership of a host's other groups in sync with its first group. Loop thread only.

from libc.stdint cimport int64_t

from tenure._host.state.compiled cimport Member

# If `m` leads its group, proposes the next change that brings the group's membership closer to the first group's.
# Call periodically for each of this host's members except `own`, which is the member of the first group.
cdef void group_sync_tick(Member* m, const Member* own, int64_t now_ns) noexcept nogil
