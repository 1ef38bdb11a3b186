# The evaluator runs requests on the leader and holds their answers until they are safe to send.
#
# To *evaluate* a request is to run it against the leader's latest state, so that the log carries only its effects.
#
# Only the host's loop thread calls these functions.
#
# A batch is *unfenced* until this member has proved that it still led after the batch's requests arrived.

from libc.stdint cimport INT64_MAX, int32_t, int64_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.evaluation cimport Evaluation, MemberBuilds
from tenure._core.treap cimport Treap, TreapNode
from tenure._core.vec cimport Vec
from tenure._host.group.compiled cimport Member
from tenure._host.state.compiled cimport Caller, Completion

cdef enum:
    # The caller gave up before the request was evaluated. If the request was a retry, an earlier attempt may have been
    # executed: the store was not checked for one. In contrast, OUTCOME_GIVEN_UP means that the store was
    # checked and had no record of an earlier attempt.
    OUTCOME_DROPPED = 110

cdef struct Request:
    uint64_t waiter_id             # identifies the request; increases in order of arrival
    Blob* request
    Caller caller

cdef struct ParkedRequest:
    TreapNode node              # must be the first field, because its address is cast to ParkedRequest*
    Request request

cdef struct EvaluatedRequest:
    Caller caller
    Blob* answer                # null: the answer is empty

cdef struct Batch:
    # The requests that were evaluated between two log entries. They are answered together.

    # Receives the outcome of the batch's log entry or, for a batch that changed nothing, of its ReadIndex. Must be the
    # first field, because the callbacks cast its address to Batch*.
    Completion completion
    Evaluator* evaluator
    uint64_t term
    # the answers wait until this index is applied: the batch's own entry, or else the last entry before the batch
    uint64_t awaited_index
    Vec[EvaluatedRequest] evaluated

cdef struct Evaluator:
    Member* member
    const Evaluation* machine       # the state machine's functions; each takes `member.machine.self`
    uint64_t term                   # the term in which this member leads and evaluates requests; 0 while not evaluating
    MemberBuilds builds             # which kinds of store changes the members' versions can apply; the host updates this
    uint64_t last_waiter_id
    # The index of the last entry that this evaluator logged in `term`. Until it logs one, the index that was applied
    # when evaluation began, which covers the entries inherited from earlier terms.
    uint64_t last_logged_index
    Vec[Request] queue              # the queue of requests that wait for evaluation; its head is at `queue_head`
    size_t queue_head
    uint64_t queued_bytes
    uint64_t in_flight              # the number of requests in flight: logged in `term`, and without an outcome yet
    # Until this time (CLOCK_MONOTONIC), the requests in `queue` wait for more to share their log entry. 0 = no such wait.
    int64_t gather_until_ns
    # a long request, such as a script, that continues in the next loop iteration; `paused_request.request` is null if none
    Request paused_request
    Treap blocked_requests          # a `ParkedRequest` for each request that is blocked until some event, as BLPOP is
    bint has_woken                  # some of those may be due for a retry, so new requests must wait in `queue`
    Vec[char] answer                # the buffer for the current request's answer; keeps a paused request's partial answer
    Vec[char] pause_answer          # a second answer buffer, for requests answered while `paused_request` occupies `answer`
    # when to check next whether a request in `queue` can be answered without waiting for `paused_request` to finish
    int64_t pause_check_ns
    Batch* current_batch            # the requests evaluated since the last entry; null = none
    # batches that changed nothing, and so have no entry; they wait for a lease check or ReadIndex to confirm leadership
    Vec[Batch*] unfenced
    # Batches that changed nothing, and were still unconfirmed when leadership ended. Their answers are valid if the
    # entry that this member logged after them commits.
    Vec[Batch*] awaiting_commit
    uint64_t own_term               # the term of the last entry that this evaluator logged
    uint64_t own_last_index         # the index of the last entry that this evaluator logged
    uint64_t own_committed_index    # the index of this evaluator's last applied entry in `own_term`; 0 = none
    int32_t first_failure           # the outcome of this member's first failed entry in `own_term`; OUTCOME_OK: none failed
    int64_t collect_at_ns           # CLOCK_MONOTONIC: when to remove expired keys next
    int64_t abandon_check_at_ns     # CLOCK_MONOTONIC: when to check `blocked_requests` next for callers that have given up
    # the last reading of the clock that members share for TTLs (the group's time); never decreases while leading
    int64_t now_ms
    # CLOCK_MONOTONIC: when to compare the store's Unix time with the voters' wall clocks next
    int64_t date_check_at_ns

# Returns null if out of memory, or if the state machine has no evaluation step and decides everything in `apply`.
cdef Evaluator* evaluator_new(Member* member) noexcept nogil
# Frees the evaluator, which must have no pending request. Accepts null.
cdef void evaluator_free(Evaluator* e) noexcept nogil

# Evaluates requests, or queues them in `queue`; each caller is answered once. Takes ownership of the requests.
cdef void evaluator_propose(Evaluator* e, Blob** requests, Caller* callers, size_t count, int64_t now_ns) noexcept nogil

# Returns the deadline (CLOCK_MONOTONIC) for batching the requests in `queue` into one log entry.
# Returns INT64_MAX if no batch is being gathered, or if `e` is null.
cdef inline int64_t evaluator_gather_due_ns(const Evaluator* e) noexcept nogil:
    return INT64_MAX if e == NULL or e.gather_until_ns == 0 or e.queue.size == 0 else e.gather_until_ns

# Call after applying entries. Continues the paused request, evaluates queued ones, and answers the batches that changed
# nothing once leadership is confirmed. Returns whether more work is ready at once.
cdef bint evaluator_step(Evaluator* e, int64_t now_ns) noexcept nogil
cdef void evaluator_tick(Evaluator* e, int64_t now_ns, int64_t monotonic_ns) noexcept nogil
# When `evaluator_tick` is next needed (CLOCK_MONOTONIC); INT64_MAX = no tick is needed.
cdef int64_t evaluator_due_ns(const Evaluator* e) noexcept nogil
# Whether a request is queued or paused, or a batch is in `unfenced` or `awaiting_commit`. Blocked requests do not count, nor
# do batches that wait for their own log entry or ReadIndex.
cdef bint evaluator_is_busy(const Evaluator* e) noexcept nogil
# Call after the member has stopped. Answers every request that is left.
cdef void evaluator_end(Evaluator* e) noexcept nogil
