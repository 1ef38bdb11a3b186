"""What an evaluator sees of its host, played by the simulator.

`_host/evaluator` is compiled a second time, as `_dev/proof/evaluator`, with this module in the place of the host's member, its
fence and its clocks (setup.py). So the names here are theirs.
"""

from libc.stdint cimport int32_t, int64_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.state_machine cimport StateMachine
from tenure._core.vec cimport Vec
from tenure._dev.proof.raft.state cimport Raft
from tenure._dev.proof.raft.types cimport Entry, ReadState
from tenure._dev.proof.world cimport Member as Played, World
from tenure._host.member cimport MemberGauges
from tenure._host.waiter cimport Caller

cdef enum Outcome:
    # As `_host/member_state.pxd` numbers them.
    OUTCOME_OK = 0
    OUTCOME_UNKNOWN = 101
    OUTCOME_CLOSED = 102
    OUTCOME_FAILED = 103
    OUTCOME_LOST = 104
    OUTCOME_GIVEN_UP = 106
    OUTCOME_REFUSED = 121

cdef struct Expected:
    # An entry on its way, or a ReadIndex (its id for an index, until that is known).
    uint64_t index
    uint64_t term
    bint confirmed
    int32_t code
    Caller caller

cdef struct Member:
    Raft* raft
    StateMachine machine
    MemberGauges* gauges
    Played* lease               # what `fence` wants
    World* applied              # ...
    Vec[Expected] proposals     # in order
    Vec[Expected] reads
    Vec[Expected] due           # their outcome is known, and told after apply

cdef void member_propose(Member* m, Blob** payloads, Caller* callers, size_t count, int64_t now_ns) noexcept nogil
cdef void member_read(Member* m, const Caller* caller, int64_t now_ns) noexcept nogil
cdef void member_fail(Member* m, int32_t code, int32_t outcome) noexcept nogil

# Not negative: this member's lease is valid now.
cdef int64_t fence(Played* lease, World* applied) noexcept nogil
cdef int64_t clock_monotonic_ns() noexcept nogil
cdef int64_t clock_monotonic_coarse_ns() noexcept nogil

# Before anything of the evaluator is called.
cdef void stage_set(Member* m, int64_t step_ns) noexcept nogil
# An entry is applied: the request at its index has an outcome, which `stage_answer` gives once the core has heard of it.
cdef void stage_settle(Member* m, const Entry* entry) noexcept nogil
cdef void stage_answer(Member* m) noexcept nogil
# False: the ReadIndex is none of the evaluator's.
cdef bint stage_heard(Member* m, const ReadState* state) noexcept nogil
# The process ends or its state is replaced: everything in flight gets an unknown outcome.
cdef void stage_forget(Member* m) noexcept nogil
