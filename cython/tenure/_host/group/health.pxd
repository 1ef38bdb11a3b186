"""Publishes, for `/health`, whether a member has long been unable to serve. Loop thread only."""

from libc.stdint cimport int64_t

from tenure._host.group.member cimport Member

# Call at every tick. Sets the gauges `unreachable_leader` and `log_is_stalled`.
cdef void health_tick(Member* m, int64_t monotonic_ns) noexcept nogil
