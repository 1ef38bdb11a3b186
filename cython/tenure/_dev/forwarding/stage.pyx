"""Fakes that only record proposals, reads and frames. The test decides their outcomes."""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from tenure._core.blob cimport blob_begin, blob_finish, blob_release
from tenure._host.state.compiled cimport caller_answer
from tenure._raft.types cimport ERR_MEMORY, ERR_NOT_LEADER, ERR_TOO_LARGE, ERR_TRANSFER, LEADER, NO_MEMBER, OK

cdef int64_t time_ns = 0


cdef void clock_set(int64_t now_ns) noexcept nogil:
    global time_ns
    time_ns = now_ns


cdef int64_t clock_now_ns() noexcept nogil:
    return time_ns


cdef int64_t clock_monotonic_ns() noexcept nogil:
    return time_ns


cdef int64_t clock_monotonic_coarse_ns() noexcept nogil:
    return time_ns


# ---------------------------------------------------------------------------------------------------------- the member

cdef int32_t proposal_refusal_code(Member* m, const Blob* entry) noexcept nogil:
    if m.raft.role != LEADER:
        return ERR_NOT_LEADER
    if m.raft.transferee != NO_MEMBER:
        return ERR_TRANSFER
    if entry.size > m.raft.config.max_entry_bytes:
        return ERR_TOO_LARGE
    return <int32_t>OK if m.proposals.reserve(m.proposals.size + 1) else <int32_t>ERR_MEMORY


cdef void member_propose(Member* m, Blob** payloads, Caller* callers, size_t count, int64_t now_ns) noexcept nogil:
    cdef FakeRaft* staged = <FakeRaft*>m.raft
    cdef int32_t code
    cdef size_t i
    for i in range(count):
        code = proposal_refusal_code(m, payloads[i])
        if code == OK:
            staged.last_index += 1
            m.proposals.push(Proposal(staged.last_index, m.raft.term, payloads[i], callers[i]))
        else:
            blob_release(payloads[i])
            caller_answer(&callers[i], code, 0, m.raft.term, m.raft.lead, NULL)


cdef void member_read(Member* m, const Caller* caller, int64_t now_ns) noexcept nogil:
    if not m.reads.push(caller[0]):
        caller_answer(caller, ERR_MEMORY, 0, m.raft.term, m.raft.lead, NULL)


cdef void member_fail(Member* m, int32_t code, int32_t outcome) noexcept nogil:
    m.raft.failed = code


cdef int64_t fence(bint lease, void* applied) noexcept nogil:
    return 0 if lease else -1


cdef uint64_t raft_last_index(const Raft* r) noexcept nogil:
    return (<const FakeRaft*>r).last_index


cdef int64_t raft_time_ns(const Raft* r, int64_t now_ns) noexcept nogil:
    return now_ns


cdef void raft_begin_time(Raft* r, int64_t offset_ns, int64_t least_ns, int64_t now_ns) noexcept nogil:
    pass


cdef int64_t raft_median_wall_ns(const Raft* r, int64_t now_ns) noexcept nogil:
    return 0


# ------------------------------------------------------------------------------------------------------- the transport

cdef bint transport_peer_statistics(Transport* t, uint64_t peer, PeerStatistics* into) noexcept nogil:
    into.connected = t.connected[peer]
    into.queued_bytes = 0
    return True


cdef bint transport_send_data(
        Transport* t, uint64_t peer, uint32_t kind, const char* head, uint32_t head_size, const char* body, uint32_t body_size
) noexcept nogil:
    cdef Vec[char] out
    cdef Blob* bytes
    if not t.connected[peer] or t.is_full[peer] or not t.sent.reserve(t.sent.size + 1):
        return False
    bytes = blob_begin(&out, <size_t>head_size + body_size)
    if bytes == NULL:
        return False
    out.put(head, head_size)
    out.put(body, body_size)
    return t.sent.push(Frame(peer, kind, blob_finish(bytes, &out)))
