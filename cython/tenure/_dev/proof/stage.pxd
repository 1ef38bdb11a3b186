"""The simulator's stand-in for the parts of the host that an evaluator uses.

setup.py compiles `_host/requests/evaluator` a second time, as `_dev/proof/evaluator`. In that build, this module replaces the
host's member, fence and clocks, so it must use their names.
"""

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.compiled cimport StateMachine
from tenure._core.vec cimport Vec
from tenure._dev.proof.raft.state cimport Raft
from tenure._dev.proof.raft.types cimport Entry, ReadState
from tenure._dev.proof.world cimport Member as Played, World
from tenure._host.state.compiled cimport Caller
from tenure._host.state.gauges cimport MemberGauges

cdef enum Outcome:
    # Must match `_host/state/member_state.pxd`.
    OUTCOME_OK = 0
    OUTCOME_UNKNOWN = 101
    OUTCOME_CLOSED = 102
    OUTCOME_FAILED = 103
    OUTCOME_LOST = 104
    OUTCOME_GIVEN_UP = 106
    OUTCOME_REFUSED = 121

cdef struct PendingCall:
    # A pending proposal or ReadIndex. For a ReadIndex, `index` holds the read's id until the read is confirmed.
    uint64_t index
    uint64_t term
    bint confirmed
    int32_t code
    Caller caller

cdef struct Member:
    Raft* raft
    StateMachine machine
    MemberGauges* gauges
    Played* lease                       # the simulated member, named for the first argument of `fence`
    World* applied                      # the world, named for the second argument of `fence`
    Vec[PendingCall] proposals          # in order
    Vec[PendingCall] reads
    Vec[PendingCall] decided_proposals  # proposals with a known outcome, which `stage_answer` reports after apply

cdef void member_propose(Member* m, Blob** payloads, Caller* callers, size_t count, int64_t now_ns) noexcept nogil
cdef void member_read(Member* m, const Caller* caller, int64_t now_ns) noexcept nogil
cdef void member_fail(Member* m, int32_t code, int32_t outcome) noexcept nogil

# Returns 0 if this member's lease is valid now, and -1 otherwise.
cdef int64_t fence(Played* lease, World* applied) noexcept nogil
cdef int64_t clock_monotonic_ns() noexcept nogil
cdef int64_t clock_monotonic_coarse_ns() noexcept nogil

# Sets the core and the clocks that the evaluator sees. Call it before every call into the evaluator.
cdef void stage_set(Member* m, int64_t step_ns) noexcept nogil
# Resolves proposals against an applied entry. `stage_answer` reports the outcomes once the core has been notified.
cdef void stage_resolve_proposals(Member* m, const Entry* entry) noexcept nogil
cdef void stage_answer(Member* m) noexcept nogil
# Handles the result of a ReadIndex. False if the evaluator did not request that read.
cdef bint stage_on_read_state(Member* m, const ReadState* state) noexcept nogil
# Gives all pending requests an unknown outcome, when the process stops or its state is replaced.
cdef void stage_abandon_pending(Member* m) noexcept nogil
