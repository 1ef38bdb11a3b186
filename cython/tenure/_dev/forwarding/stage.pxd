"""A fake host for testing the forwarder, peer requests and the evaluator.

setup.py compiles a second copy of `_host/requests` against this module, which replaces the member, Raft core, transport and
clocks, so the names must match the real ones. All hosts in a process share one clock and one thread.
"""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.compiled cimport StateMachine
from tenure._core.vec cimport Vec
from tenure._host.state.compiled cimport Caller
from tenure._host.state.gauges cimport MemberGauges
from tenure._raft.state cimport Raft

cdef enum Outcome:
    # Must match `_host/state/member_state.pxd`.
    OUTCOME_OK = 0
    OUTCOME_UNKNOWN = 101
    OUTCOME_CLOSED = 102
    OUTCOME_FAILED = 103
    OUTCOME_LOST = 104
    OUTCOME_GIVEN_UP = 106
    OUTCOME_REFUSED = 121
    OUTCOME_SKIPPED = 122

cdef enum:
    MAX_MEMBER_ID = 7

cdef struct FakeRaft:
    Raft raft                   # must be first; only its role, terms, limits and applied index are set
    uint64_t last_index

cdef struct Proposal:
    uint64_t index
    uint64_t term
    Blob* entry                 # null once the test has taken it
    Caller caller

cdef struct Member:
    uint32_t group
    Raft* raft
    StateMachine machine
    MemberGauges* gauges
    bint stopped
    bint lease                  # whether the lease is valid
    void* applied               # only passed to `fence`
    Vec[Proposal] proposals     # in order
    Vec[Caller] reads

cdef struct PeerStatistics:
    bint connected
    uint64_t queued_bytes

cdef struct Frame:
    uint64_t peer
    uint32_t kind
    Blob* bytes

cdef struct Transport:
    uint64_t max_queued_bytes
    bint connected[MAX_MEMBER_ID + 1]
    bint is_full[MAX_MEMBER_ID + 1]     # the queue to that peer drops frames
    Vec[Frame] sent

cdef void member_propose(Member* m, Blob** payloads, Caller* callers, size_t count, int64_t now_ns) noexcept nogil
cdef void member_read(Member* m, const Caller* caller, int64_t now_ns) noexcept nogil
cdef void member_fail(Member* m, int32_t code, int32_t outcome) noexcept nogil
cdef int64_t fence(bint lease, void* applied) noexcept nogil

cdef uint64_t raft_last_index(const Raft* r) noexcept nogil
cdef int64_t raft_time_ns(const Raft* r, int64_t now_ns) noexcept nogil
cdef void raft_begin_time(Raft* r, int64_t offset_ns, int64_t least_ns, int64_t now_ns) noexcept nogil
cdef int64_t raft_median_wall_ns(const Raft* r, int64_t now_ns) noexcept nogil

cdef bint transport_peer_statistics(Transport* t, uint64_t peer, PeerStatistics* into) noexcept nogil
cdef bint transport_send_data(
    Transport* t, uint64_t peer, uint32_t kind, const char* head, uint32_t head_size, const char* body, uint32_t body_size
) noexcept nogil

cdef void clock_set(int64_t now_ns) noexcept nogil
cdef int64_t clock_now_ns() noexcept nogil
cdef int64_t clock_monotonic_ns() noexcept nogil
cdef int64_t clock_monotonic_coarse_ns() noexcept nogil
