# Counts the progress of a slow transfer as contact between leader and follower (rule 22 in docs/internals/lease-safety.md).
#
# Heartbeats and their replies queue behind a large frame. On a slow link, a follower would then start an election and the
# leader would fail its quorum check, although both are alive. Progress only postpones these two timeouts. It has no term or
# timestamp, and may be stale: a proxy can deliver bytes long after their sender has died. These functions therefore take no
# clock reading from which a promise, a lease or any other deadline could be computed.

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft

# Call when a part of a frame has arrived from member `id`. On a leader, also call when `id` reports such an arrival.
cdef void raft_record_frame_progress(Raft* r, uint64_t id) noexcept nogil
