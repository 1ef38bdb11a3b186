"""Postpones the election timeout and the quorum check while a frame is arriving. `contact.pxd` explains why."""

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport FOLLOWER, LEADER

cdef enum:
    # Progress counts for this many election timeouts after the last complete message. A leader that cannot deliver a message
    # in that time is not serving clients, and must be replaced.
    MAX_PROGRESS_TIMEOUTS = 10


cdef inline int64_t progress_limit_ticks(const Raft* r) noexcept nogil:
    return MAX_PROGRESS_TIMEOUTS * <int64_t>r.config.election_ticks


cdef void raft_record_frame_progress(Raft* r, uint64_t id) noexcept nogil:
    cdef Progress* p
    if r.role == LEADER:
        p = progress_of(r, id)
        # `silent_ticks` is not reset, so that only a member that really replies is chosen as a successor
        if p != NULL and p.silent_ticks < progress_limit_ticks(r):
            p.recent_active = True
    elif r.role == FOLLOWER and r.lead == id and r.partial_frame_ticks + r.leader_silent_ticks < progress_limit_ticks(r):
        r.partial_frame_ticks += r.leader_silent_ticks
        r.leader_silent_ticks = 0
        r.election_elapsed = 0


cdef void contact_on_candidate(Raft* r, uint64_t id) noexcept nogil:
    """Call when member `id` asks for a vote. If that member was the leader, its frames no longer count."""
    # A host that has stopped leading this group may still send large frames for other groups.
    if r.lead == id:
        r.partial_frame_ticks = progress_limit_ticks(r)
