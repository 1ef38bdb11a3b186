"""Commands on their way into the leader's log; see `forwarder.pyx`. Only the loop thread, after its making."""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec
from tenure._host.evaluator cimport Evaluator
from tenure._host.member cimport Member
from tenure._host.waiter cimport Caller, Completion
from tenure._net.transport cimport Transport

cdef enum:
    DATA_FORWARD = 1            # the kind of data frame that carries a ForwardHead and a command
    DATA_ANSWER = 2             # ... an AnswerHead and what the state machine answered
    DATA_GIVE_UP = 3            # ... a ForwardHead: nobody waits for the answer any more

cdef enum SubmitFlags:
    AWAIT_APPLY = 1             # answered once it is applied here, wherever it was applied first
    # A request that is deduplicated (_store/deduplication.pxd), and that may wait for longer than any
    # limit: it is made again until its outcome is known, or its caller is gone.
    REPEATABLE = 2
    # Such a request that does not wait: it is made again as long as nothing that came after it has gone ahead.
    ONCE = 4
    # One of these two, and the request is one to the native store that has no number yet: it gets one where it leaves this
    # process, so that it is carried out once. Whatever is evaluated here needs none.
    NUMBERED = 8

cdef enum DeliverArgument:
    # Of SUBMIT_DELIVER, which Python's calls are.
    DELIVER_REPEATABLE = 1
    DELIVER_NUMBERED = 2        # the same, and NUMBERED

cdef struct Delivery:
    # One command, from its caller to its outcome.
    Completion completion       # first: what the log answers comes to the delivery
    Forwarder* forwarder
    Blob* command               # a reference of its own: what comes back undone is handed on again
    Caller caller               # neither: a peer's, which is answered there
    uint64_t number             # in the order in which they came
    uint64_t term               # it was last handed on for
    bint here                   # ... into this member's own log
    uint32_t flags              # SubmitFlags
    uint32_t lost               # so often a leader had it and nobody knows what became of it
    uint64_t doubted_term       # ... the last time it was handed on for this one; 0: no earlier sending is in doubt
    int64_t doubted_ns          # ... and may have been carried out since then, by the suspend-aware clock; 0: not so
    # A peer's.
    uint64_t peer               # 0: it came from this host
    uint64_t incarnation
    uint64_t request_id
    # Of one that took effect and is not applied here yet.
    uint64_t index
    uint64_t index_term
    Blob* value
    # Of one that is NUMBERED.
    uint64_t line               # those of one line keep their order, also when they are made again (_store/deduplication.pxd)
    uint64_t dedup_number        # 0: it has not left this process
    uint64_t seat               # one that may wait for long has a session for itself; 0: it shares one
    Delivery* older             # those that share it, in order, until they have an outcome
    Delivery* newer
    Delivery* next              # while it is free

cdef struct Sent:
    # A command that a peer has, by the slot that its request id names.
    Delivery* delivery          # null: free
    uint32_t generation
    uint64_t peer
    int64_t deadline_ns         # after which nobody will answer any more; INT64_MAX: there is time
    bint given_up               # the peer was told that nobody waits

cdef struct Forwarder:
    Member* member
    Transport* transport
    Evaluator* evaluator        # null: the machine decides in apply
    uint64_t incarnation        # of this process: no late answer meets another request
    int64_t pass_ns             # CLOCK_MONOTONIC of the pass
    int64_t awake_ns            # the suspend-aware clock at the last tick
    bint closing                # the loop is at its end
    uint64_t last_number
    Vec[Delivery*] waiting      # not handed on, in order
    size_t waiting_head
    uint64_t waiting_bytes
    Vec[Delivery*] returned     # handed on and certainly not carried out, in order; they go before those that wait
    uint64_t term               # the last for which anything was handed on
    uint64_t ended_term         # its leader, and any before it, takes nothing more
    uint32_t under_way          # handed on for `term`, without an outcome
    int64_t held_up_ns          # since when a new leader is known and those under way hold the others up; 0: not so
    Vec[Sent] sent
    Vec[uint32_t] free_slots
    uint32_t sent_count
    uint32_t patient_count      # of them, those that have time
    Vec[Delivery*] to_apply     # took effect, not applied here yet
    uint64_t last_dedup_number
    Delivery* oldest_numbered   # of those that share a session
    Delivery* newest_numbered
    uint64_t seats              # sessions that were taken by one for itself
    Vec[uint64_t] free_seats
    Vec[Blob*] payloads         # scratch
    Vec[Caller] callers
    Delivery* free

# Null without memory.
cdef Forwarder* forwarder_new(
    Member* member, Transport* transport, Evaluator* evaluator, uint64_t incarnation) noexcept nogil
cdef void forwarder_free(Forwarder* f) noexcept nogil       # after `forwarder_end`, or before the loop began; null is fine

# Takes over the command. Its caller is answered once: at once, or later; see `waiter.pxd` for how it gives up.
cdef void forwarder_submit(Forwarder* f, Blob* command, const Caller* caller, uint32_t flags) noexcept nogil
# The same for one of several that have an order: those of a connection.
cdef void forwarder_submit_in_line(
    Forwarder* f, Blob* command, const Caller* caller, uint32_t flags, uint64_t line) noexcept nogil
# Once a pass: hands on what waits, if it may.
cdef void forwarder_step(Forwarder* f, int64_t monotonic_ns) noexcept nogil
# After apply. True: something could be handed on at once.
cdef bint forwarder_applied(Forwarder* f) noexcept nogil
cdef void forwarder_tick(Forwarder* f, int64_t monotonic_ns) noexcept nogil
# The instant of CLOCK_MONOTONIC at which a tick is wanted next; 0: at once, INT64_MAX: none as things stand.
cdef int64_t forwarder_due_ns(const Forwarder* f) noexcept nogil
# Something of this host's own is on its way.
cdef bint forwarder_busy(const Forwarder* f) noexcept nogil
# The member has stopped and answered everybody: so does this. What comes later is refused at once.
cdef void forwarder_end(Forwarder* f) noexcept nogil

cdef void forwarder_data(Forwarder* f, uint64_t peer, uint32_t kind, const char* bytes, uint32_t size) noexcept nogil
# Whose forwarder it is for.
cdef uint32_t forwarder_data_group(uint32_t kind, const char* bytes, uint32_t size) noexcept nogil
cdef void forwarder_unreachable(Forwarder* f, uint64_t peer) noexcept nogil
