"""Tracks how stale a member's applied state can be, measured on that member's own clock. See `freshness.pyx`.

The *host* is the code that drives the Raft core and does its I/O.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport Message

# Records that nothing above `index` was committed when this process's clock showed `clock_ns`. A host calls this for a
# confirmed ReadIndex read.
cdef void freshness_note(Raft* r, int64_t clock_ns, uint64_t index) noexcept nogil
cdef void freshness_on_applied(Raft* r) noexcept nogil
cdef void freshness_on_leader_message(Raft* r, const Message* m) noexcept nogil
# Only a leader calls the functions below.
cdef void freshness_on_reply(Raft* r, Progress* p, const Message* m) noexcept nogil
cdef void freshness_confirm(Raft* r) noexcept nogil
# When this leader sent the newest message that a quorum has answered; 0 if there is none, INT64_MAX for a sole voter.
cdef int64_t stamp_answered_by_quorum(Raft* r) noexcept nogil
