"""Keeps a member that began blank from helping to elect a leader that lacks what was committed then (lease rule 10, H67).

A blank learner may be a demoted voter that lost its disk. Members that missed the demotion still ask for its vote, and so
does the member itself while it replays the old part of the log. Its short log would let them win.

So the member takes the term and the commit index of the message with its first entries as its *vote floor*. Until its log has
reached the floor, it does not campaign, and it compares candidates' logs with the floor. That never holds up a rightful
election: a candidate that knows of a later promotion of this member has the entry of that promotion, which is above the floor.

The floor is stored in the note of a lost acknowledgement. A note with term 0 means nothing to older builds:

    lost_ack_term = 0        lost_ack_index = the low 16 bits of the floor's term << 48 | the floor's index

The member's stored term supplies the other bits. If there is a real note too, the later of the two entries is stored as one.
"""

from libc.stdint cimport uint16_t, uint64_t

from tenure._raft.guards cimport GUARD_VOTE_FLOOR, guard_on
from tenure._raft.state cimport Raft
from tenure._raft.types cimport MSG_APP, MSG_SNAP, HardState, Message

cdef enum:
    FLOOR_INDEX_BITS = 48

cdef uint64_t MAX_FLOOR_INDEX = (<uint64_t>1 << FLOOR_INDEX_BITS) - 1


cdef bint has_first_entries(const Message* m) noexcept nogil:
    """Whether `m` is a snapshot or the start of the log."""
    return m.type == MSG_SNAP or (m.type == MSG_APP and m.index == 0)


cdef void vote_floor_record(Raft* r, const Message* m) noexcept nogil:
    """Set the floor if `m`, from the current leader, brings a blank member its first entries. One Ready stores both."""
    if not has_first_entries(m) or not r.config.found_by_all or not raft_is_blank(r):
        return
    if m.term > r.vote_floor_term and guard_on(r.config.guards_off, GUARD_VOTE_FLOOR):
        r.vote_floor_term = m.term
        r.vote_floor_index = min(max(m.commit, <uint64_t>1), MAX_FLOOR_INDEX)


cdef bint is_below_vote_floor(const Raft* r, uint64_t term, uint64_t index) noexcept nogil:
    """Whether a log that ends with the entry (term, index) is too short for this member's vote."""
    return is_earlier_entry(term, index, r.vote_floor_term, r.vote_floor_index)


cdef void vote_floor_on_appended(Raft* r) noexcept nogil:
    """Drop the floor once the durable log has reached it."""
    cdef uint64_t term
    if r.vote_floor_term != 0 and log_term(&r.log, r.log.stable, &term) and not is_below_vote_floor(r, term, r.log.stable):
        r.vote_floor_term = r.vote_floor_index = 0


cdef void vote_floor_store(const Raft* r, HardState* hard) noexcept nogil:
    """Add the floor to `hard`, which has the note of a lost acknowledgement already."""
    if hard.lost_ack_term == 0:
        hard.lost_ack_index = r.vote_floor_term << FLOOR_INDEX_BITS | r.vote_floor_index
    elif is_below_vote_floor(r, hard.lost_ack_term, hard.lost_ack_index):
        hard.lost_ack_term = r.vote_floor_term
        hard.lost_ack_index = r.vote_floor_index


cdef void vote_floor_load(Raft* r, const HardState* hard) noexcept nogil:
    cdef uint16_t terms_since = <uint16_t>(hard.term - (hard.lost_ack_index >> FLOOR_INDEX_BITS))
    if hard.lost_ack_term == 0 and hard.lost_ack_index != 0 and terms_since < hard.term:
        r.vote_floor_term = hard.term - terms_since
        r.vote_floor_index = hard.lost_ack_index & MAX_FLOOR_INDEX
