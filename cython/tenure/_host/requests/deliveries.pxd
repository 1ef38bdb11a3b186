# The forwarder's state, and its record of each command. Loop thread only after startup.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._host.group.compiled cimport Member
from tenure._host.requests.repetition cimport Envelope, ShortenTimeout
from tenure._host.state.compiled cimport Caller, Completion
from tenure._net.compiled cimport Transport

cdef enum:
    # The size of `Forwarder.last_answered`, which is indexed by `Delivery.lane` modulo this size. A *lane* is a sequence of
    # commands that keep their order, such as those of one connection. If two lanes share a slot, a resend in one lane
    # may seem overtaken by the other lane. That causes more refusals and unknown outcomes, but no wrong outcomes.
    LANE_SLOTS = 1024

cdef enum DeliveryState:
    # Where a delivery is kept. Each is one bit, so that `change_state` can be given several as the expected states.
    DELIVERY_FREE = 1           # in `Forwarder.free_list`
    DELIVERY_ARRIVED = 2        # being admitted; not in any list yet
    DELIVERY_WAITING = 4        # in `Forwarder.waiting`
    DELIVERY_PROPOSED = 8       # with this member's evaluator or log, which will report an outcome
    DELIVERY_SENT = 16          # in `Forwarder.sent`
    DELIVERY_TO_RESEND = 32     # in `Forwarder.to_resend`
    DELIVERY_APPLYING = 64      # in `Forwarder.to_apply`

cdef struct Delivery:
    # The forwarder's record of one command, from submission until the caller is answered.
    Completion completion           # must be first: the log's callback casts this field's address to the Delivery
    Forwarder* forwarder
    DeliveryState state             # changed only by `change_state` (deliveries.pyx)
    Blob* command                   # owned; kept for resending
    # the front end's callbacks for resending the command; null for a plain request
    const Envelope* envelope
    Caller caller
    uint64_t number                 # the command's position in the order of arrival at this forwarder
    uint64_t term                   # the term whose leader last got the command
    uint32_t flags                  # SubmitFlags (repetition.pxd), and WAS_REQUEUED (deliveries.pyx)
    uint32_t in_doubt_terms         # the number of terms in which a send of this command had an unknown outcome
    # The term of the last send with an unknown outcome. 0 = there was no such send, or a later leader's answer showed
    # that no send took effect.
    uint64_t in_doubt_term
    # since when the command may have been executed, on the clock of `suspend_aware_ns`; 0 = no send has an unknown outcome
    int64_t in_doubt_since_ns
    uint64_t lane                   # commands with the same `lane` (a connection, say) keep their order, even if resent
    # The next two fields are for a command that may block, such as one that waits for a lock.
    ShortenTimeout shorten_timeout  # reduces the command's timeout before a resend; null = the command does not block
    int64_t timeout_start_ns        # CLOCK_MONOTONIC: when the timeout in `command` began; 0 = not sent yet
    # The next three fields hold the result of a command that took effect, in the state DELIVERY_APPLYING.
    uint64_t index
    uint64_t entry_term
    Blob* value
    RequestNumber dedup             # with the flag NUMBERED: assigned when the command first leaves this process
    Delivery* next                  # link in the free list

cdef struct SendSlot:
    # A command that was sent to a peer and awaits its answer. The request id on the wire has `generation` in its high
    # 32 bits, and this struct's position in `Forwarder.sent` in its low 32 bits.
    Delivery* delivery          # null: this slot is free
    uint32_t generation
    uint64_t peer
    int64_t deadline_ns         # no answer is expected after this; INT64_MAX = no deadline
    bint given_up               # the peer was told that the caller has given up

cdef struct AbandonedSend:
    # One send of a blocking command, which the forwarder has stopped waiting for. The peer must be asked to cancel it.
    uint64_t peer
    uint64_t request_id

cdef struct Forwarder:
    Member* member
    Transport* transport
    # Evaluates requests on the leader before they are logged (evaluator.pyx). Null = the state machine has no such step,
    # and decides each command's result in `apply`.
    Evaluator* evaluator
    uint64_t incarnation        # identifies this process, so that a late answer cannot match another process's request
    int64_t pass_ns             # CLOCK_MONOTONIC at the start of the loop's current pass
    int64_t last_tick_ns        # the time of the last tick, on the clock that keeps running during a suspension
    bint closing                # `forwarder_end` was called, so new commands are refused
    bint is_inconsistent        # a delivery was in an unexpected state, so the next step stops the member
    uint64_t last_number
    Vec[Delivery*] waiting      # the commands that were not sent yet, in order of arrival
    size_t waiting_head
    uint64_t waiting_bytes
    Vec[Delivery*] to_resend    # the commands to resend, unsorted; they are sent before those in `waiting`
    uint64_t term               # the last term for which anything was sent
    uint64_t ended_term         # the leaders of this and earlier terms accept no more commands
    uint32_t in_flight          # the number of commands sent to the leader of `term` that have no outcome yet
    # After a change of leader, a broken connection or a lost answer: when to stop waiting for answers, and resend the
    # unanswered commands that are repeatable. INT64_MAX = no such wait is in progress.
    int64_t resend_at_ns
    # the sends that the leader of `term` must be asked to cancel, before any further command is sent
    Vec[AbandonedSend] abandoned
    Vec[SendSlot] sent
    Vec[uint32_t] free_slots
    uint32_t sent_count
    uint32_t blocking_count     # how many sent commands may block, and so have no deadline
    Vec[Delivery*] to_apply     # commands that took effect, but are not applied here yet
    RequestNumbers dedup_numbers
    Vec[Blob*] payloads         # `payloads` and `callers` are reusable buffers for `propose_locally`
    Vec[Caller] callers
    Delivery* free_list
    # For each `Delivery.lane`, modulo LANE_SLOTS: the highest `Delivery.number` among the successful commands with the
    # flag ONCE. A ONCE command with a lower number was overtaken, and is not resent.
    uint64_t last_answered[LANE_SLOTS]
    # The highest log index whose answer was passed on before this member had applied it; 0 once it is applied.
    uint64_t early_answer_index
