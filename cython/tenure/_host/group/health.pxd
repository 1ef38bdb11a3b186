# Publishes, for `/health`, whether a member can serve. Loop thread only.

from libc.stdint cimport int64_t

from tenure._host.state.compiled cimport Member

# Call at every tick. Sets the gauges `unreachable_leader`, `silent_leader` and `log_is_stalled`.
cdef void health_tick(Member* m, int64_t monotonic_ns, int64_t tick_ns) noexcept nogil
# Starts a quorum read, unless one is in progress, and returns whether it did. Call this in every pass until a read completes
# quickly enough to set `has_caught_up`.
cdef bint health_try_read(Member* m, int64_t now_ns) noexcept nogil
