"""A stand-in for the host's member, so that the real evaluator can run on the proof build of the core."""

from libc.stdint cimport int32_t, int64_t, uint64_t
from libc.string cimport memset

from tenure._core.blob cimport blob_release
from tenure._core.compiled cimport lease_valid
from tenure._dev.proof.raft.compiled cimport raft_fail, raft_propose, raft_read_index, raft_set_wall_clock
from tenure._dev.proof.raft.types cimport ERR_MEMORY, OK
from tenure._dev.proof.wall_clocks cimport wall_clock
from tenure._dev.proof.world cimport clock_now
from tenure._host.state.compiled cimport caller_answer

cdef extern from "tenure/_dev/proof/stage.hpp" namespace "tenure" nogil:
    cdef struct StageClock:
        int64_t now_ns
        int64_t step_ns
    StageClock stage_clock


cdef int64_t clock_monotonic_ns() noexcept nogil:
    stage_clock.now_ns += stage_clock.step_ns
    return stage_clock.now_ns


cdef int64_t clock_monotonic_coarse_ns() noexcept nogil:
    return stage_clock.now_ns


cdef int64_t fence(Played* lease, World* applied) noexcept nogil:
    return 0 if lease_valid(lease.lease, clock_now(applied, lease)) else -1


cdef void stage_set(Member* m, int64_t step_ns) noexcept nogil:
    m.raft = m.lease.raft
    stage_clock.now_ns = m.applied.now_ns
    stage_clock.step_ns = step_ns
    if m.raft != NULL:
        raft_set_wall_clock(m.raft, wall_clock(m.applied, m.lease), clock_now(m.applied, m.lease))


# ------------------------------------------------------------------------------------------------------------ the member

cdef void answer(Member* m, const Caller* caller, int32_t code) noexcept nogil:
    caller_answer(caller, code, 0, m.raft.term, m.raft.lead, NULL)


cdef void member_propose(Member* m, Blob** payloads, Caller* callers, size_t count, int64_t now_ns) noexcept nogil:
    cdef PendingCall one
    cdef uint64_t first = 0
    cdef size_t i
    cdef int code = ERR_MEMORY
    if m.proposals.reserve(m.proposals.size + count):
        code = raft_propose(m.raft, payloads, count, now_ns, &first)
    one.term = m.raft.term
    one.confirmed = False
    one.code = OK
    for i in range(count):
        blob_release(payloads[i])
        if code != OK:
            answer(m, &callers[i], code)
            continue
        one.index = first + i
        one.caller = callers[i]
        m.proposals.push(one)


cdef void member_read(Member* m, const Caller* caller, int64_t now_ns) noexcept nogil:
    cdef PendingCall one
    cdef int code
    m.applied.next_read_id += 1
    one.index = m.applied.next_read_id
    one.term = m.raft.term
    one.confirmed = False
    one.code = OK
    one.caller = caller[0]
    code = raft_read_index(m.raft, one.index, now_ns)
    if code != OK or not m.reads.push(one):
        answer(m, caller, code if code != OK else ERR_MEMORY)


cdef void member_fail(Member* m, int32_t code, int32_t outcome) noexcept nogil:
    raft_fail(m.raft, code)


# -------------------------------------------------------------------------------------------------------------- outcomes

cdef void stage_resolve_proposals(Member* m, const Entry* entry) noexcept nogil:
    """Proposals from terms before `entry`'s are lost, because terms never decrease along a log."""
    cdef PendingCall one
    cdef size_t i, kept = 0
    for i in range(m.proposals.size):
        one = m.proposals.data[i]
        if one.index > entry.index and one.term >= entry.term:
            m.proposals.data[kept] = one
            kept += 1
            continue
        one.code = <int32_t>OUTCOME_OK if one.index == entry.index and one.term == entry.term else <int32_t>OUTCOME_LOST
        if not m.decided_proposals.push(one):
            answer(m, &one.caller, OUTCOME_UNKNOWN)
    m.proposals.size = kept


cdef void stage_answer(Member* m) noexcept nogil:
    cdef PendingCall one
    cdef size_t i = 0, kept = 0
    while i < m.decided_proposals.size:
        one = m.decided_proposals.data[i]
        i += 1
        caller_answer(&one.caller, one.code, one.index, one.term, m.raft.lead, NULL)
    m.decided_proposals.clear()
    i = 0
    while i < m.reads.size:                 # an answer may add new reads
        one = m.reads.data[i]
        i += 1
        if one.confirmed and one.index <= m.raft.log.applied:
            caller_answer(&one.caller, OUTCOME_OK, m.raft.log.applied, m.raft.term, m.raft.lead, NULL)
        else:
            m.reads.data[kept] = one
            kept += 1
    m.reads.size = kept


cdef bint stage_on_read_state(Member* m, const ReadState* state) noexcept nogil:
    cdef PendingCall* one
    cdef Caller caller
    cdef size_t i
    for i in range(m.reads.size):
        one = &m.reads.data[i]
        if one.confirmed or one.index != state.read_id:
            continue
        if state.code == OK:
            one.confirmed = True
            one.index = state.index
            return True
        caller = one.caller
        m.reads.remove(i)
        answer(m, &caller, state.code)
        return True
    return False


cdef void stage_abandon_pending(Member* m) noexcept nogil:
    cdef Vec[PendingCall] lists[3]
    cdef size_t i, k
    lists[0], lists[1], lists[2] = m.proposals, m.reads, m.decided_proposals
    memset(&m.proposals, 0, sizeof(m.proposals))
    memset(&m.reads, 0, sizeof(m.reads))
    memset(&m.decided_proposals, 0, sizeof(m.decided_proposals))
    for i in range(3):
        for k in range(lists[i].size):
            answer(m, &lists[i].data[k].caller, OUTCOME_UNKNOWN)
        lists[i].release()
