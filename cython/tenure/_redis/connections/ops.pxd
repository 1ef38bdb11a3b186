"""The op side of the Redis front end: tracks commands that wait for the log or a quorum. Loop thread, unless noted."""

from libc.stdint cimport int64_t, uint32_t

from tenure._redis.connections.types cimport Front, Op

# Takes over an op from its client side. The op is returned settled exactly once, immediately or later.
cdef void op_begin(Front* f, Op* op) noexcept nogil
# Sends the op back to its thread, at the end of the pass.
cdef void to_thread(Front* f, uint32_t number, Op* op) noexcept nogil

# On the op's own thread: the op is back. Its client now has something to send, or the op is freed.
cdef void op_answered(Op* op) noexcept nogil
# Releases one holder's reference. `at_home`: called on the op's own thread.
cdef void op_release(Op* op, bint at_home) noexcept nogil

# At the end of a pass's serving: asks for a ReadIndex.
cdef void ops_submit(Front* f) noexcept nogil

# After apply: ends the polls that have waited long enough.
cdef void ops_wake_polls(Front* f) noexcept nogil

# Something is left that the next pass should submit.
cdef inline bint ops_waiting(const Front* f) noexcept nogil:
    return f.reads != NULL

cdef void ops_tick(Front* f, int64_t monotonic_ns) noexcept nogil
# The member has stopped and answered its callers: everything is settled. What comes later is settled at once.
cdef void ops_end(Front* f) noexcept nogil
cdef void ops_release(Front* f) noexcept nogil
