"""A member's membership status (lease rules 9 to 11), and the founding entry that begins every log.

A *founder* is listed as a voter and has no entry yet. A member is *blank* if it has neither an entry nor a founding vote. A
founding vote stores a digest of the list of founders, and that digest outlasts the term. `acked_term` and `acked_index` name
the last entry that a member has acknowledged, as a peer remembers it. The member is *behind* if its log ends before that
entry, compared as in votes: by term, then index.

    founding entry   nonce u64 | voters u16 | learners u16 | their ids, u64 each       little-endian

A member adopts the founding entry's configuration as soon as it stores the entry, whatever the member's settings say. New
members start without a configuration.
"""

from libc.stdint cimport int32_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._core.blob cimport Blob, blob_begin, blob_finish, blob_release
from tenure._core.vec cimport Vec
from tenure._raft.guards cimport GUARD_FOUNDED_BY_ALL, guard_on
from tenure._raft.state cimport Progress, Raft
from tenure._raft.types cimport (
    ENTRY_FOUNDING, ERR_BAD_CHANGE, FOUNDERS_LOST_DISK, MAX_MEMBERS, NO_MEMBER, OK, REFUSED_NONE, Configuration, Entry,
    Refusal,
)

cdef enum:
    FOUNDING_HEADER_BYTES = 12


cdef bint raft_is_founding(const Raft* r) noexcept nogil:
    return (
        r.config.found_by_all
        and log_last_index(&r.log) == 0
        and r.founders != FOUNDERS_LOST_DISK
        and ids_contain(r.configuration.voters, r.configuration.voters_count, r.config.id)
    )


cdef bint is_founding(const Raft* r) noexcept nogil:
    """Like `raft_is_founding`, but False if the simulator has switched off GUARD_FOUNDED_BY_ALL, the rule that a group's
    first election needs the vote of every initial voter (hazard H32).
    """
    return raft_is_founding(r) and guard_on(r.config.guards_off, GUARD_FOUNDED_BY_ALL)


cdef bint is_first_founder(const Raft* r) noexcept nogil:
    return r.configuration.voters_count > 0 and r.configuration.voters[0] == r.config.id


cdef int32_t raft_missing_founders(const Raft* r, uint64_t* ids) noexcept nogil:
    cdef const Progress* p
    cdef int32_t count = 0
    cdef size_t i
    if not raft_is_founding(r):
        return 0
    if not is_first_founder(r):
        ids[0] = r.configuration.voters[0]
        return 1
    for i in range(r.progress.size):
        p = &r.progress.data[i]
        if p.id != r.config.id and not p.is_learner and p.consent_rounds_left == 0:
            ids[count] = p.id
            count += 1
    return count


cdef bint raft_is_blank(const Raft* r) noexcept nogil:
    return r.founders <= FOUNDERS_LOST_DISK and log_last_index(&r.log) == 0


cdef bint raft_has_lost_entries(const Raft* r) noexcept nogil:
    return r.lost_ack_term != 0


cdef const Progress* find_progress(const Raft* r, uint64_t id) noexcept nogil:
    cdef size_t i
    for i in range(r.progress.size):
        if r.progress.data[i].id == id:
            return &r.progress.data[i]
    return NULL


cdef Refusal raft_refusal(const Raft* r, uint64_t id) noexcept nogil:
    cdef const Progress* p = find_progress(r, id)
    return REFUSED_NONE if p == NULL else <Refusal>p.refusal


cdef bint raft_acknowledged_by(const Raft* r, uint64_t id, uint64_t* term, uint64_t* index) noexcept nogil:
    cdef const Progress* p = find_progress(r, id)
    if p == NULL or p.acked_term == 0:
        return False
    term[0] = p.acked_term
    index[0] = p.acked_index
    return True


# ---- lost acknowledgements

cdef bint is_earlier_entry(uint64_t term, uint64_t index, uint64_t other_term, uint64_t other_index) noexcept nogil:
    """Compare two entries as in elections: by term, then by index."""
    return term < other_term or (term == other_term and index < other_index)


cdef bint log_ends_before(const Raft* r, uint64_t term, uint64_t index) noexcept nogil:
    return is_earlier_entry(log_last_term(&r.log), log_last_index(&r.log), term, index)


cdef void lost_ack_record(Raft* r, uint64_t term, uint64_t index) noexcept nogil:
    """Record that the log has lost the acknowledged entry (term, index).

    The member may also have lost a vote, and a promise to the leader of that time. So it acts as if it had made both.
    """
    if r.term == term and r.vote == NO_MEMBER:
        r.vote = r.config.id    # use up this term's vote, which may have been cast and forgotten
    if r.lost_ack_term == 0:
        assume_longest_promise(r)
    if is_earlier_entry(r.lost_ack_term, r.lost_ack_index, term, index):
        r.lost_ack_term = term
        r.lost_ack_index = index


cdef void record_last_ack(Raft* r, Progress* p) noexcept nogil:
    """Records the last entry that peer `p` has acknowledged. Call this when `p.match` has grown."""
    cdef uint64_t term
    if not log_term(&r.log, p.match, &term):
        return
    if is_earlier_entry(p.acked_term, p.acked_index, term, p.match):
        p.acked_term = term
        p.acked_index = p.match


cdef void lost_ack_clear(Raft* r) noexcept nogil:
    """Let the member vote again, once its durable log has reached the lost entry and ends in the current term.

    The second condition is needed because the member may have acknowledged more than its peers remember. A log with an entry
    of the current leader's term has all entries that were committed before that leader's election. The entries must be
    durable first, because a full disk stores a Ready's hard state without its entries.
    """
    cdef uint64_t term
    if r.lost_ack_term == 0 or not log_term(&r.log, r.log.stable, &term) or term != r.term:
        return
    if is_earlier_entry(term, r.log.stable, r.lost_ack_term, r.lost_ack_index):
        return
    r.lost_ack_term = r.lost_ack_index = 0
    if r.vote == NO_MEMBER:
        r.vote = r.lead             # use up this term's vote, which may have been cast and forgotten


# ---- the founding entry

cdef bint founding_is_unapplied(const Raft* r) noexcept nogil:
    """Whether the founding entry is in the log, and neither it nor a later change of membership has been applied."""
    return (
        r.log.offset == 0 and r.configuration_index == 0 and r.log.entries.size != 0
        and r.log.entries.data[0].kind == ENTRY_FOUNDING
    )


cdef uint64_t fnv1a_add(uint64_t digest, uint64_t number) noexcept nogil:
    """FNV-1a over the bytes of a number."""
    for _ in range(8):
        digest = (digest ^ (number & 255)) * <uint64_t>0x100000001B3
        number >>= 8
    return digest


cdef uint64_t founders_digest(const Configuration* c) noexcept nogil:
    cdef uint64_t digest = <uint64_t>0xCBF29CE484222325
    cdef int32_t i
    for i in range(c.voters_count):
        digest = fnv1a_add(digest, c.voters[i])
    digest = fnv1a_add(digest, 0)  # not a valid id: separates voters from learners
    for i in range(c.learners_count):
        digest = fnv1a_add(digest, c.learners[i])
    return digest if digest > FOUNDERS_LOST_DISK else 2


cdef Blob* founding_encode(uint64_t nonce, const Configuration* founders) noexcept nogil:
    """Encode the founding entry. Returns null if out of memory."""
    cdef uint16_t counts[2]
    cdef Vec[char] out
    cdef Blob* blob = blob_begin(&out, FOUNDING_HEADER_BYTES + 8 * (founders.voters_count + founders.learners_count))
    if blob == NULL:
        return NULL
    counts[0] = <uint16_t>founders.voters_count
    counts[1] = <uint16_t>founders.learners_count
    out.put(&nonce, 8)
    out.put(counts, 4)
    out.put(founders.voters, 8 * <size_t>counts[0])
    out.put(founders.learners, 8 * <size_t>counts[1])
    return blob_finish(blob, &out)


cdef int founding_decode(const Entry* entry, uint64_t* nonce, Configuration* founders) noexcept nogil:
    cdef uint16_t counts[2]
    cdef const char* at
    memset(founders, 0, sizeof(Configuration))
    if entry.kind != ENTRY_FOUNDING or entry.data == NULL or entry.data.size < FOUNDING_HEADER_BYTES:
        return ERR_BAD_CHANGE
    at = entry.data.bytes()
    memcpy(counts, at + 8, 4)
    if counts[0] == 0 or counts[0] > MAX_MEMBERS or counts[1] > MAX_MEMBERS:
        return ERR_BAD_CHANGE
    if entry.data.size != <uint32_t>(FOUNDING_HEADER_BYTES + 8 * (counts[0] + counts[1])):
        return ERR_BAD_CHANGE
    if nonce != NULL:
        memcpy(nonce, at, 8)
    founders.voters_count = counts[0]
    founders.learners_count = counts[1]
    memcpy(founders.voters, at + FOUNDING_HEADER_BYTES, 8 * <size_t>counts[0])
    memcpy(founders.learners, at + FOUNDING_HEADER_BYTES + 8 * counts[0], 8 * <size_t>counts[1])
    return OK if configuration_is_sane(founders) else ERR_BAD_CHANGE


cdef int fill_ids(uint64_t* into, int32_t* count, object ids) except -1:
    cdef uint64_t last = 0, member
    count[0] = 0
    for member in sorted(ids):
        if member == 0 or member == last or count[0] == MAX_MEMBERS:
            raise ValueError(f"member ids must be distinct and nonzero, and there can be at most {MAX_MEMBERS}: {ids}")
        into[count[0]] = member
        count[0] += 1
        last = member
    return 0


def founding_payload(uint64_t nonce, voters, learners=()) -> bytes:
    """The data of a group's first entry, for tools that write a new log."""
    cdef Configuration founders
    memset(&founders, 0, sizeof(Configuration))
    fill_ids(founders.voters, &founders.voters_count, voters)
    fill_ids(founders.learners, &founders.learners_count, learners)
    cdef Blob* blob = founding_encode(nonce, &founders)
    if blob == NULL:
        raise MemoryError
    try:
        return blob.bytes()[:blob.size]
    finally:
        blob_release(blob)
