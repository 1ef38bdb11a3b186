# Counts the progress of a slow transfer as contact between leader and follower (rule 22 in docs/internals/lease-safety.md).
#
# Heartbeats and their replies wait behind a large frame. So on a slow link, a follower would stand for election, and the leader
# would miss its quorum, although both are alive. Progress postpones these two timeouts, and does nothing else. It has no term
# and no stamp, and may be old: a proxy can deliver bytes long after their sender has died. So it proves nothing, and these
# functions take no clock reading from which a promise, a lease or any other deadline could be computed.

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft

# Call when a part of a frame has arrived from member `id`. On a leader, also call when `id` reports such an arrival.
cdef void raft_note_progress(Raft* r, uint64_t id) noexcept nogil
