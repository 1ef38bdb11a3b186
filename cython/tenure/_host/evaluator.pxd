"""The evaluator runs requests on the leader and holds their answers until they are safe to send.

Only the loop thread.
"""

from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.evaluation cimport Builds, Evaluation
from tenure._core.vec cimport Vec
from tenure._host.member cimport Member
from tenure._host.waiter cimport Caller, Completion

cdef enum:
    # Its caller gave up before it was evaluated. OUTCOME_GIVEN_UP says more: that no earlier copy had left an answer.
    OUTCOME_DROPPED = 110

cdef struct Request:
    uint64_t ticket             # in order of arrival
    Blob* request
    Caller caller

cdef struct Evaluated:
    Caller caller
    Blob* answer                # null: it is empty

cdef struct Batch:
    # What was evaluated between two entries, and is answered as one.
    Completion completion       # must be first; completes the entry, or a ReadIndex
    Evaluator* evaluator
    uint64_t term
    uint64_t seen               # must be applied before answering; for a batch with an entry, that entry
    bint asked                  # a ReadIndex is under way
    Vec[Evaluated] evaluated

cdef struct Evaluator:
    Member* member
    const Evaluation* machine   # its functions; `member.machine.self` is theirs
    uint64_t term               # the term in which this member evaluates; 0 = none
    Builds builds               # the host keeps it current
    uint64_t last_ticket
    uint64_t last_logged        # the last entry evaluated here, or inherited
    Vec[Request] held           # from `held_from` on: not evaluated yet, nothing overtakes them
    size_t held_from
    uint64_t held_bytes
    uint64_t under_way          # requests whose entries were made in `term` and have no outcome yet
    int64_t gather_until_ns     # CLOCK_MONOTONIC: held requests wait for a larger batch until then; 0: not waiting
    Request paused              # continues in the next pass; its request is null if none is paused
    Vec[Request] waiting        # blocked requests, sorted by ticket
    Vec[char] answer            # scratch, or a paused request's answer so far
    Vec[char] aside             # the answer of a request served while another is paused
    int64_t aside_at_ns         # when to try answering held requests while one is paused
    Batch* open                 # evaluated since the last entry
    Vec[Batch*] unfenced        # batches that changed nothing, so no entry proves that this member still led
    Vec[Batch*] followed        # such batches after leadership ended, which a later entry may still confirm
    uint64_t own_term           # the term of this member's last entry
    uint64_t own_last           # the index of that entry
    uint64_t own_committed      # the last of its entries that took effect
    int32_t own_loss            # the outcome of the first that did not; OUTCOME_OK: none was lost
    int64_t collect_at_ns       # CLOCK_MONOTONIC
    int64_t check_at_ns          # when to check for callers that have given up
    int64_t now_ms              # the group's time when last read; never decreases while this member leads
    int64_t date_at_ns          # CLOCK_MONOTONIC: when the date is compared with the voters' wall clocks next

# Null without memory, or for a machine that decides in apply.
cdef Evaluator* evaluator_new(Member* member) noexcept nogil
# No request may be pending. Null is fine.
cdef void evaluator_free(Evaluator* e) noexcept nogil

# Whether this member leads and has applied the first entry of its term, and so all inherited entries.
cdef bint evaluator_leads(const Evaluator* e) noexcept nogil
# Evaluates requests, or holds them back for a moment; each caller is answered once. Takes over the requests.
cdef void evaluator_propose(Evaluator* e, Blob** requests, Caller* callers, size_t count, int64_t now_ns) noexcept nogil

# The CLOCK_MONOTONIC deadline for evaluating held requests; INT64_MAX if no batch is being gathered. Null is fine.
cdef inline int64_t evaluator_gathers_until_ns(const Evaluator* e) noexcept nogil:
    return INT64_MAX if e == NULL or e.gather_until_ns == 0 or e.held.size == 0 else e.gather_until_ns

# After apply. True: something is left to do at once.
cdef bint evaluator_step(Evaluator* e, int64_t now_ns) noexcept nogil
cdef void evaluator_tick(Evaluator* e, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
# The instant of CLOCK_MONOTONIC at which a tick is wanted next; INT64_MAX: none is needed now.
cdef int64_t evaluator_due_ns(const Evaluator* e) noexcept nogil
# Whether any accepted request, other than a blocked one, has no outcome yet.
cdef bint evaluator_busy(const Evaluator* e) noexcept nogil
# The member has stopped: answers every request that is left.
cdef void evaluator_end(Evaluator* e) noexcept nogil
