# Publishes, for `/health`, whether a member can serve. Loop thread only.

from libc.stdint cimport int64_t

from tenure._host.state.compiled cimport Member

# Call at every tick. Sets the gauges `unreachable_leader`, `silent_leader` and `log_is_stalled`.
cdef void health_tick(Member* m, int64_t monotonic_ns, int64_t tick_ns) noexcept nogil
# Call in every pass until the gauge `has_caught_up` is set, which any timely read does. Starts such a read if none is under
# way. Returns whether it has started one.
cdef bint health_try_read(Member* m, int64_t now_ns) noexcept nogil
