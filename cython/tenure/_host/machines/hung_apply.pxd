# Detects a hung `apply` call in a Python state machine, and transfers leadership. Loop thread only.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._host.state.compiled cimport Member

cdef enum:
    DATA_HUNG = 21              # the kind of data frame whose one byte says whether the sender's state machine hangs

# Call at every tick. Returns whether the gauge `hung_index` has changed.
cdef bint hung_apply_tick(Member* m, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
cdef void hung_apply_on_report(Member* m, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil
# Call when a connection to or from this peer has opened. Forgets whether the peer hangs, since it may have restarted.
# Also makes this member repeat its own DATA_HUNG report, if any, which may have been lost.
cdef void hung_apply_on_reconnect(Member* m, uint64_t peer) noexcept nogil
cdef bint is_known_to_hang(Member* m, uint64_t peer) noexcept nogil
