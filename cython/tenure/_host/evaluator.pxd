"""The evaluator runs requests on the leader and holds their answers until they are safe to send.

To *evaluate* a request is to run it against the leader's latest state, so that the log carries only its effects.

Only the host's loop thread calls this module.

A *pass* is one iteration of the host's loop (`loop.pyx`). A *blocked* request waits on the leader for an event, such as the
release of a lock. A batch is *unfenced* until this member has proved that it still led after the batch's requests arrived.
The *group's time* is the clock that the members share for TTLs and timeouts (`_raft/group_time.pyx`). The *date* is the
group's time plus a replicated offset, which follows the voters' wall clocks.
"""

from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.evaluation cimport Builds, Evaluation
from tenure._core.vec cimport Vec
from tenure._host.member cimport Member
from tenure._host.waiter cimport Caller, Completion

cdef enum:
    # The caller gave up before the request was evaluated. The store was not consulted, so an earlier send of the same
    # request may have been executed. With OUTCOME_GIVEN_UP, the store was consulted and had no record of such a send.
    OUTCOME_DROPPED = 110

cdef struct Request:
    uint64_t ticket             # identifies the request; increases in order of arrival
    Blob* request
    Caller caller

cdef struct Evaluated:
    Caller caller
    Blob* answer                # null: the answer is empty

cdef struct Batch:
    # The requests that were evaluated between two log entries. They are answered together.
    Completion completion       # gets the outcome of the entry or ReadIndex; must be first, for a cast to Batch*
    Evaluator* evaluator
    uint64_t term
    # the answers wait until this index is applied: the batch's own entry, or else the last entry before the batch
    uint64_t seen
    Vec[Evaluated] evaluated

cdef struct Evaluator:
    Member* member
    const Evaluation* machine   # the state machine's functions; each takes `member.machine.self`
    uint64_t term               # the term in which this member leads and evaluates requests; 0 = it does not
    Builds builds               # which kinds of store changes the members' versions can apply; the host updates this
    uint64_t last_ticket
    uint64_t last_logged        # the index of the last entry that this evaluator logged, or inherited from earlier terms
    Vec[Request] held           # the queue of requests that wait for evaluation; its head is at `held_from`
    size_t held_from
    uint64_t held_bytes
    uint64_t under_way          # the number of requests in flight: logged in `term`, and without an outcome yet
    int64_t gather_until_ns     # CLOCK_MONOTONIC: held requests wait for a larger batch until then; 0: not waiting
    Request paused              # a long request that continues in the next pass; `paused.request` is null if none
    Vec[Request] waiting        # blocked requests, sorted by ticket
    Vec[char] answer            # the buffer for the current request's answer; keeps a paused request's partial answer
    Vec[char] aside             # the answer of a request served while another is paused
    int64_t aside_at_ns         # while a request is paused: when to check next if any in `held` can be answered
    Batch* open                 # the requests evaluated since the last entry; null: none
    # batches that changed nothing, and so have no entry; they wait for a lease check or ReadIndex to confirm leadership
    Vec[Batch*] unfenced
    # Batches that changed nothing, and were still unconfirmed when leadership ended. Their answers are valid if the
    # entry that this member logged after them commits.
    Vec[Batch*] followed
    uint64_t own_term           # the term of the last entry that this evaluator logged
    uint64_t own_last           # the index of the last entry that this evaluator logged
    uint64_t own_committed      # the index of this evaluator's last applied entry in `own_term`; 0: none
    int32_t own_loss            # the outcome of this member's first failed entry in `own_term`; OUTCOME_OK: none failed
    int64_t collect_at_ns       # CLOCK_MONOTONIC: when to remove expired keys next
    int64_t check_at_ns          # when to check for callers that have given up
    int64_t now_ms              # the group's time when last read; never decreases while this member leads
    # CLOCK_MONOTONIC: when to compare the store's Unix time with the voters' wall clocks next
    int64_t date_at_ns

# Returns null if out of memory, or if the state machine has no evaluation step and decides everything in `apply`.
cdef Evaluator* evaluator_new(Member* member) noexcept nogil
# Frees the evaluator, which must have no pending request. Accepts null.
cdef void evaluator_free(Evaluator* e) noexcept nogil

# Whether this member leads and has applied the first entry of its term, and so all inherited entries.
cdef bint evaluator_leads(const Evaluator* e) noexcept nogil
# Evaluates requests, or queues them in `held`; each caller is answered once. Takes ownership of the requests.
cdef void evaluator_propose(Evaluator* e, Blob** requests, Caller* callers, size_t count, int64_t now_ns) noexcept nogil

# The CLOCK_MONOTONIC deadline for evaluating held requests; INT64_MAX if no batch is being gathered. Accepts null.
cdef inline int64_t evaluator_gathers_until_ns(const Evaluator* e) noexcept nogil:
    return INT64_MAX if e == NULL or e.gather_until_ns == 0 or e.held.size == 0 else e.gather_until_ns

# Call after applying entries. Continues paused and held requests, and answers confirmed batches. Returns whether more work
# is ready at once.
cdef bint evaluator_step(Evaluator* e, int64_t now_ns) noexcept nogil
cdef void evaluator_tick(Evaluator* e, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
# When `evaluator_tick` is next needed (CLOCK_MONOTONIC); INT64_MAX: no tick is needed.
cdef int64_t evaluator_due_ns(const Evaluator* e) noexcept nogil
# Whether any accepted request, other than a blocked one, has no outcome yet.
cdef bint evaluator_busy(const Evaluator* e) noexcept nogil
# Call after the member has stopped. Answers every request that is left.
cdef void evaluator_end(Evaluator* e) noexcept nogil
