# The op side of the Redis front end: tracks commands that wait for the log or a quorum. Loop thread, unless noted.

from libc.stdint cimport int64_t

from tenure._redis.compiled cimport Command
from tenure._redis.connections.state.compiled cimport Front, Op

# Takes over an op from its client side. The op is handed back exactly once, with its outcome, either at once or later.
cdef void op_begin(Front* f, Op* op) noexcept nogil

# Call this on the op's own thread when the op returns. Marks its client as having output, or frees the op if the client has
# disconnected.
cdef void op_mark_answered(Op* op) noexcept nogil

# Call this after a pass has served the clients. Cancels abandoned ops, and requests a ReadIndex for the pass's reads.
cdef void ops_submit(Front* f) noexcept nogil

# After apply: ends the polls that have waited long enough.
cdef void ops_wake_polls(Front* f) noexcept nogil

# Whether reads are waiting for the next pass to submit them.
cdef inline bint has_unsubmitted_reads(const Front* f) noexcept nogil:
    return f.read_batch != NULL

# Settles the ops that have not left this member with OP_REDIRECTED.
cdef void ops_redirect(Front* f) noexcept nogil
cdef void ops_tick(Front* f, int64_t monotonic_ns) noexcept nogil
# Whether a stopping member closes the connection instead of failing this command. Job queues such as Celery reconnect after a
# closed connection, but exit after an error. tenure's own clients get the error, which tells them that nothing was executed.
# Thread-safe.
cdef bint disconnects_on_stop(const Command* command) noexcept nogil
# Call this when the member begins to stop. Cancels the blocked commands for which `disconnects_on_stop` holds: their clients
# could no longer record or acknowledge a job that they got.
cdef void ops_stop(Front* f) noexcept nogil
# Call this once the member has stopped and answered its callers. Settles all ops. Ops that arrive later are settled at once.
cdef void ops_end(Front* f) noexcept nogil
cdef void ops_release(Front* f) noexcept nogil
