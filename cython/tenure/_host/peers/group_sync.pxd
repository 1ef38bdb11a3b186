"""The further groups of a host have the members of its own one; see `group_sync.pyx`. The loop's thread."""

from libc.stdint cimport int64_t

from tenure._host.member cimport Member

# Now and then, for a member `m` of a further group; `own` is that of the host's own group.
cdef void group_sync_tick(Member* m, const Member* own, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
