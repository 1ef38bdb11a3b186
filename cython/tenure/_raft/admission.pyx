"""How a group begins, and how a member comes back (lease rules 9 to 11): what is judged before Raft's own rules.

Founding. While its log is empty only the lowest founder asks for votes, and needs every founder's, for the same list. The term
of its request means nothing to a group with data: a member that has an entry refuses and stays as it is. The nonce that the
request carries is echoed, so that no vote for a former life of the candidate is counted.

Another group. From its first entry on everybody sends the nonce of his group along. What comes with another one was written by
members that were begun anew under the same name; none of it may touch this log.

A lost disk. Founders have voted and everybody else learned before it voted, so a voter that is blank forgot what it promised,
voted and stored. It says so, notes it, and takes no part under this id, neither in this group nor in founding another.

A forgotten acknowledgement. A member that remembers that this one acknowledged more than it has says so with every vote and
heartbeat.
"""

from libc.stdint cimport int64_t, uint64_t

from tenure._raft.election cimport become_follower, vote_is_forbidden
from tenure._raft.guards cimport GUARD_FOUNDED_BY_ALL, GUARD_LOST_DISK, GUARD_NONCE, GUARD_WORD, guard_on
from tenure._raft.log cimport log_last_index
from tenure._raft.membership_status cimport ends_before, founders_digest, is_founding, raft_is_blank, word_note
from tenure._raft.outbox cimport outbox
from tenure._raft.progress cimport progress_of
from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport (
    ERR_OTHER_GROUP,
    FOLLOWER,
    FOUNDERS_LOST_DISK,
    LEADER,
    MSG_APP,
    MSG_APP_RESP,
    MSG_HEARTBEAT,
    MSG_HEARTBEAT_RESP,
    MSG_PRE_VOTE,
    MSG_PRE_VOTE_RESP,
    MSG_SNAP,
    MSG_TIMEOUT_NOW,
    MSG_VOTE,
    MSG_VOTE_RESP,
    NO_MEMBER,
    OK,
    REFUSED_HAS_ENTRIES,
    REFUSED_LOST_DISK,
    REFUSED_NOT,
    REFUSED_OTHER_FOUNDERS,
    Message,
    MessageType,
    Refusal,
)


# ---- founding

cdef Refusal objection(const Raft* r, const Message* m) noexcept nogil:
    """What stands in the way of founding a group with this candidate's list, whatever the term."""
    if log_last_index(&r.log) != 0:
        return REFUSED_HAS_ENTRIES
    if r.founders == FOUNDERS_LOST_DISK:
        return REFUSED_LOST_DISK
    if not is_founding(r) or m.founders != founders_digest(&r.configuration):
        return REFUSED_OTHER_FOUNDERS
    return REFUSED_NOT


cdef void on_founding_request(Raft* r, const Message* m) noexcept nogil:
    cdef bint pre = m.type == MSG_PRE_VOTE
    cdef Refusal why = objection(r, m)
    cdef Progress* p = progress_of(r, m.from_)
    cdef bint granted = False
    cdef Message* reply
    if p != NULL:   # who would found a group that exists lost its disk
        p.refusal = REFUSED_LOST_DISK if why == REFUSED_HAS_ENTRIES else why
    if why == REFUSED_NOT:
        if vote_is_forbidden(r, m):
            return
        if not pre and m.term == r.term and r.vote == m.from_:
            return  # answered already; or the candidate lost its disk, and will ask for a later term
        granted = m.term > r.term or (not pre and m.term == r.term and r.vote == NO_MEMBER)
        if granted and not pre:
            if m.term > r.term:
                become_follower(r, m.term, NO_MEMBER)
            r.vote = m.from_
            r.founders = m.founders
            r.election_elapsed = 0
    reply = outbox(r, MSG_PRE_VOTE_RESP if pre else MSG_VOTE_RESP, m.from_)
    if reply == NULL:
        return
    reply.reject = not granted
    reply.refusal = why
    if granted:
        reply.term = m.term
        reply.nonce = m.nonce


# ---- lost disks and other groups

cdef bint expects_a_voter(const Raft* r, const Message* m) noexcept nogil:
    """A message of a group that has entries, to somebody whose vote counts there, or did when the disk was lost."""
    if m.type == MSG_VOTE or m.type == MSG_PRE_VOTE:
        return m.index != 0
    if m.type == MSG_APP or m.type == MSG_HEARTBEAT or m.type == MSG_SNAP:
        return m.to_voter or r.founders == FOUNDERS_LOST_DISK
    return m.type == MSG_TIMEOUT_NOW


cdef void note_lost_disk(Raft* r) noexcept nogil:
    """Its group had entries: members that lost their disks one after the other must not found it again."""
    r.founders = FOUNDERS_LOST_DISK
    if r.role != FOLLOWER:
        become_follower(r, r.term, NO_MEMBER)


cdef void confess(Raft* r, const Message* m) noexcept nogil:
    """Answer at the term of the question, whatever the own one is."""
    cdef MessageType type = MSG_APP_RESP
    cdef Message* reply
    if m.type == MSG_TIMEOUT_NOW:
        return
    if m.type == MSG_HEARTBEAT:
        type = MSG_HEARTBEAT_RESP
    elif m.type == MSG_VOTE:
        type = MSG_VOTE_RESP
    elif m.type == MSG_PRE_VOTE:
        type = MSG_PRE_VOTE_RESP
    reply = outbox(r, type, m.from_)
    if reply != NULL:
        reply.term = m.term - (type == MSG_PRE_VOTE_RESP)   # a pre-candidate still is in the term before
        reply.reject = True
        reply.refusal = REFUSED_LOST_DISK


cdef inline bint is_reply(const Message* m) noexcept nogil:
    return (
        m.type == MSG_APP_RESP or m.type == MSG_HEARTBEAT_RESP or m.type == MSG_VOTE_RESP or m.type == MSG_PRE_VOTE_RESP
    )


cdef int admission_judge(Raft* r, const Message* m, bint* done) noexcept nogil:
    cdef bint is_vote = m.type == MSG_VOTE or m.type == MSG_PRE_VOTE
    cdef bint is_vote_reply = m.type == MSG_VOTE_RESP or m.type == MSG_PRE_VOTE_RESP
    cdef Progress* p
    done[0] = True
    if is_vote and m.index == 0 and guard_on(r.config.guards_off, GUARD_FOUNDED_BY_ALL):
        on_founding_request(r, m)
        return r.failed
    if r.group_nonce != 0 and m.nonce != 0 and m.nonce != r.group_nonce and guard_on(r.config.guards_off, GUARD_NONCE):
        return ERR_OTHER_GROUP
    if is_reply(m):
        p = progress_of(r, m.from_)
        if p != NULL and p.id != r.config.id:
            p.refusal = m.refusal
        if is_vote_reply and not m.reject and is_founding(r) and m.nonce != r.config.nonce:
            return OK   # for a former life of this member
        if m.refusal == REFUSED_LOST_DISK and r.role == LEADER:
            return OK   # whatever it said, it counts for nothing
        if m.refusal == REFUSED_HAS_ENTRIES and raft_is_blank(r) and guard_on(r.config.guards_off, GUARD_LOST_DISK):
            note_lost_disk(r)
    elif raft_is_blank(r) and expects_a_voter(r, m) and guard_on(r.config.guards_off, GUARD_LOST_DISK):
        note_lost_disk(r)
        confess(r, m)
        return r.failed
    if (is_vote or is_vote_reply) and m.term >= r.term:
        note_word(r, m.word_term, m.word_index)
    done[0] = False
    return r.failed


# ---- forgotten words

cdef void note_word(Raft* r, uint64_t term, uint64_t index) noexcept nogil:
    if term == 0 or not ends_before(r, term, index) or not guard_on(r.config.guards_off, GUARD_WORD):
        return
    if r.term < term:
        become_follower(r, term, NO_MEMBER)
    elif r.role != FOLLOWER:
        become_follower(r, r.term, NO_MEMBER)
    word_note(r, term, index)


cdef int raft_note_word(Raft* r, uint64_t term, uint64_t index, int64_t now_ns) noexcept nogil:
    if r.failed == OK and r.config.found_by_all:
        r.now_ns = now_ns
        note_word(r, term, index)
    return r.failed
