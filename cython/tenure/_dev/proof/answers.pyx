"""Answers a simulated member's proposals and reads.

A proposal succeeds only if its entry is the one applied at its index. A read is answered once its read index is applied.
That index must cover everything that any member had applied when the read began.
"""

from libc.stdint cimport UINT64_MAX, int64_t, uint64_t

from tenure._dev.proof.monitor cimport record_violation
from tenure._dev.proof.raft.compiled cimport leader_check_read
from tenure._dev.proof.raft.types cimport OK, Entry, ReadState
from tenure._dev.proof.world cimport (
    STATUS_FAIL, STATUS_OK, STATUS_UNKNOWN, VIOLATION_CORE_FAILED, VIOLATION_READ_INDEX, Member, Proposal, WaitingRead,
    World,
)


cdef void answer_proposals(World* w, Member* m, const Entry* entry, int64_t result) noexcept nogil:
    """Call after applying `entry`."""
    cdef size_t answered = 0
    cdef Proposal* proposal
    while answered < m.proposals.size and m.proposals.data[answered].index <= entry.index:
        proposal = &m.proposals.data[answered]
        answered += 1
        if proposal.index == entry.index and proposal.term == entry.term:
            operation_answer(w, m, proposal.operation, STATUS_OK, result)
        else:
            # Another entry was committed at this index, so the proposal never will be.
            operation_answer(w, m, proposal.operation, STATUS_FAIL, 0)
    if answered:
        m.proposals.remove(0, answered)


cdef void answer_lost_proposals(World* w, Member* m, uint64_t up_to) noexcept nogil:
    """Report an unknown outcome for pending proposals up to index `up_to`."""
    cdef size_t answered = 0
    while answered < m.proposals.size and m.proposals.data[answered].index <= up_to:
        operation_answer(w, m, m.proposals.data[answered].operation, STATUS_UNKNOWN, 0)
        answered += 1
    if answered:
        m.proposals.remove(0, answered)


cdef void answer_read(World* w, Member* m, int64_t operation) noexcept nogil:
    operation_answer(w, m, operation, STATUS_OK, machine_read(w, m, operation))


cdef void answer_read_state(World* w, Member* m, const ReadState* state) noexcept nogil:
    cdef size_t i
    if w.profile.store and decider_on_read_state(w, m, state):
        return
    for i in range(m.reads.size):
        if m.reads.data[i].read_id == state.read_id:
            if state.code != OK:
                operation_answer(w, m, m.reads.data[i].operation, STATUS_FAIL, 0)
                m.reads.remove(i)
                return
            if state.index < m.reads.data[i].min_index:
                record_violation(w, VIOLATION_READ_INDEX, m, 0, state.index, m.reads.data[i].min_index)
            if not leader_check_read(m.raft, m.reads.data[i].committed, state.index):
                record_violation(w, VIOLATION_CORE_FAILED, m, <uint64_t>m.raft.failed, m.raft.term, m.raft.log.committed)
                return
            m.reads.data[i].index = state.index
            m.reads.data[i].confirmed = True
            answer_reads(w, m)
            return


cdef void answer_reads(World* w, Member* m) noexcept nogil:
    """Serve confirmed reads whose index is applied, and drop abandoned ones."""
    cdef size_t i, kept = 0
    cdef WaitingRead* read
    for i in range(m.reads.size):
        read = &m.reads.data[i]
        if read.confirmed and read.index <= m.applied:
            answer_read(w, m, read.operation)
        elif w.clients.data[w.history.data[read.operation - 1].client].operation == read.operation:
            m.reads.data[kept] = read[0]
            kept += 1
    m.reads.size = kept


cdef void break_connections(World* w, Member* m) noexcept nogil:
    """Break the clients' connections, as the process is about to die. Pending proposals get an unknown outcome, and
    pending reads fail.
    """
    cdef size_t i
    answer_lost_proposals(w, m, UINT64_MAX)
    for i in range(m.reads.size):
        operation_answer(w, m, m.reads.data[i].operation, STATUS_FAIL, 0)
    m.reads.clear()
