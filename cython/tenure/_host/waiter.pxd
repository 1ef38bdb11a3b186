"""A caller's claim on an outcome: one native thread answers it once, one caller waits for it or gives it up."""

from libc.stdint cimport int32_t, int64_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.blob cimport Blob
from tenure._core.queue cimport Queue
from tenure._core.wakeup cimport LoopWakeup


cdef extern from "tenure/_host/waiter.hpp" namespace "tenure" nogil:
    cdef cppclass Inbox:
        # The completions of one asyncio loop: answered waiters in order, and the descriptor that signals them.
        Queue queue
        LoopWakeup wakeup
        atomic[int32_t] references

    cdef cppclass Waiter:
        atomic[uint32_t] done       # futex word; 1 after the fields below are final
        atomic[int32_t] references  # the caller's and the answering side's
        atomic[uint32_t] claim      # Claim
        int32_t code                # host.pxd: Outcome
        uint64_t index
        uint64_t term
        uint64_t leader             # hint with NOT_LEADER; 0 = unknown
        Blob* value                 # owned; null = none
        Inbox* inbox                # null: the caller waits on `done`
        void* tag                   # the caller's own

    Waiter* waiter_new() noexcept   # two references
    void waiter_free(Waiter* waiter) noexcept       # for a waiter that was never shared; null is fine
    Inbox* inbox_new() noexcept     # one reference
    Inbox* inbox_retain(Inbox* inbox) noexcept


cdef enum Claim:
    CLAIM_OPEN = 0              # nothing has begun: the caller may still take it back
    CLAIM_TAKEN = 1             # handed on: from here on the outcome may be unknown
    CLAIM_GIVEN_UP = 2          # the caller does not wait any more
    CLAIM_IN_DOUBT = 3          # an earlier send has an unknown outcome; only an answer ends the doubt

cdef struct Caller

cdef struct Completion:
    # A compiled caller on the loop's own thread, called back there exactly once; the struct is the caller's and lives until
    # then. It takes over `value`. It must not call the member: it notes the outcome and acts on it later in the pass.
    void (*done)(
        Completion* self, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil
    uint32_t claim              # as a waiter's, but for the loop thread alone
    const Caller* behind        # the caller that it acts for, whose claim applies; null: its own

cdef struct Caller:
    # The receiver of an outcome: a waiter, a completion, or neither.
    Waiter* waiter
    Completion* completion


cdef void waiter_release(Waiter* waiter) noexcept nogil
cdef void inbox_release(Inbox* inbox) noexcept nogil
# The answering side; gives up its reference. Takes over `value`.
cdef void waiter_answer(
    Waiter* waiter, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil
# The caller, without the GIL: 1 answered, 0 the deadline (CLOCK_MONOTONIC) passed, -1 a signal came.
cdef int waiter_wait(Waiter* waiter, int64_t deadline_ns) noexcept nogil
# The caller: it does not wait any more. True: nothing has begun, and nothing will.
cdef bint waiter_give_up(Waiter* waiter) noexcept nogil
# Before something is handed on for this caller. False: it has given up, and nothing may begin.
cdef bint caller_take(const Caller* caller) noexcept nogil
# The operation was certainly never executed, so reopen the claim. False if the caller has given up.
cdef bint caller_put_back(const Caller* caller) noexcept nogil
# The operation is resent although its outcome is unknown. A caller that gives up from now on gets "unknown".
cdef void caller_doubt(const Caller* caller) noexcept nogil
cdef bint caller_gave_up(const Caller* caller) noexcept nogil
# For either kind of caller; takes over `value`.
cdef void caller_answer(
    const Caller* caller, int32_t code, uint64_t index, uint64_t term, uint64_t leader, Blob* value) noexcept nogil
