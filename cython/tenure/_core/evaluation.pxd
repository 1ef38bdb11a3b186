"""The interface of a state machine whose requests are evaluated on the leader, so that the log carries only effects.

On the leader, such a machine evaluates *requests* one at a time, each against the results of all earlier ones. On every
member, it applies the resulting *entries* (`StateMachine.apply`). See docs/internals/design/0007-evaluation.md.

All functions run on the host's loop thread. `self` is the state machine's. Instants are the group's time in milliseconds
(_raft/group_time.pyx); the date, which is Unix time, is that plus an offset which the machine keeps in its state.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec

cdef enum EvaluationCode:
    EVALUATION_DONE = 0         # `answer` has the result, which may be an error reply
    EVALUATION_BLOCKED = 1        # nothing changed, no answer yet: evaluate it again when `woken` returns its ticket
    EVALUATION_PAUSED = 2       # unfinished: call `resume`. Meanwhile nothing else is evaluated; see `while_paused`
    EVALUATION_MALFORMED = 3    # not a valid request for this machine: nothing was changed
    EVALUATION_NO_MEMORY = 4    # out of memory for the answer or the changes: nothing was changed
    EVALUATION_TOO_LARGE = 5    # it would make a value above the limit: nothing was changed

cdef enum:
    MAX_TOGETHER = 256         # entries in one call of `apply_together`

cdef struct Committed:
    # An entry of the log.
    uint64_t index
    const char* bytes
    uint32_t size

cdef enum Heard:
    HEARD_SOME = 0
    HEARD_VOTERS = 1
    HEARD_ALL = 2

cdef struct Builds:
    # What a leader knows about the builds that the members run.
    uint32_t lowest             # the lowest `Evaluation.kinds` among the members that it has heard
    Heard heard                 # which members these are
    int64_t trial_ms            # how long all members must know a new kind of change before one is written

cdef struct Evaluation:
    # Builds differ in what they understand: the highest kind of change that this one knows, 1 to 255.
    uint32_t kinds
    # On the leader, after `lead` and at each tick, between entries: the machine decides which kinds of changes it may log, and
    # may evaluate a change that records this. Until the first call, it logs only the kinds that every build knows.
    void (*agree)(void* self, const Builds* builds, int64_t now_ms) noexcept nogil
    # Applies one or more consecutive entries as `StateMachine.apply` would, but shows readers only the last state. Stops
    # early at `deadline_ns` (CLOCK_MONOTONIC). Returns how many it applied. 0: nothing changed; apply them one by one.
    size_t (*apply_together)(void* self, const Committed* entries, size_t count, int64_t deadline_ns) noexcept nogil
    # Whether this build knows everything in an entry. Called when the entry could not be applied.
    bint (*understands)(const void* self, const char* entry, uint32_t size) noexcept nogil
    # Called first. Above `max_bytes` (UINT64_MAX: no limit) the machine refuses to grow. No single value may exceed
    # `max_value_bytes`.
    void (*limit)(void* self, uint64_t max_bytes, uint64_t max_value_bytes) noexcept nogil
    # Called next, if ever: what the machine may remove to stay within `max_bytes`. `databases` has a bit for each.
    void (*allow_eviction)(void* self, uint32_t policy, uint32_t databases) noexcept nogil
    # On any member: whether it records which keys are read, to choose what to evict.
    bint (*records_reads)(const void* self) noexcept nogil
    # On any member, every 50 ms: how many records of reads are new, for the other members. They are valid until the next call
    # of the machine.
    size_t (*own_reads)(void* self, const uint64_t** records) noexcept nogil
    # Records that another member has sent. They may be anything.
    void (*others_reads)(void* self, const uint64_t* records, size_t count) noexcept nogil
    # On any member: the group's time is this machine's lease clock plus `ahead_ns`.
    void (*clock)(void* self, int64_t ahead_ns) noexcept nogil
    # On any member: the state holds everything that was committed before the lease clock showed `fresh_ns` (0: unknown), and
    # that clock advances by at least `slowest_rate` seconds a second. See _raft/freshness.pyx.
    void (*fresh)(void* self, int64_t fresh_ns, double slowest_rate) noexcept nogil
    # On a member that asks for grants: an entry was received, and may never be committed. Readers under a grant need to
    # know which keys it would change.
    void (*examine)(void* self, uint64_t index, const char* entry, uint32_t size) noexcept nogil
    # ... and the log now ends at `last`. Without `examined`, any of its entries may change any key.
    void (*received)(void* self, uint64_t last, bint examined) noexcept nogil
    # Returns the committed state's time and date offset.
    void (*instants)(const void* self, int64_t* time_ms, int64_t* offset_ms) noexcept nogil
    # On the leader, about once a second: the voters' wall clock. The machine moves the date if they differ for long.
    void (*date)(void* self, int64_t now_ms, int64_t wall_ms) noexcept nogil
    # Begins evaluation: this member leads in `term`, and has applied all inherited entries, up to `applied`.
    void (*lead)(void* self, uint64_t term, uint64_t applied) noexcept nogil
    # The member has lost leadership or is handing over: forget all uncommitted results and blocked requests.
    void (*follow)(void* self) noexcept nogil
    # Evaluates a request and returns an EvaluationCode. `ticket` identifies it; tickets increase and are never 0.
    int (*evaluate)(
        void* self, uint64_t ticket, const char* request, uint32_t size, int64_t now_ms, Vec[char]* answer) noexcept nogil
    # Right after EVALUATION_DONE: undoes that request if it has made an entry too large that earlier requests had begun.
    # Returns whether it did. The host then closes the entry, and evaluates the request again.
    bint (*withdraw)(void* self) noexcept nogil
    # Continues the paused request for about a millisecond. With `give_up`, aborts it and undoes its changes.
    int (*resume)(void* self, Vec[char]* answer, bint give_up) noexcept nogil
    # While a request is paused: tries to answer another one that changes nothing and needs no confirmation by the log (it
    # kills the paused request, or gets a "busy" reply). False: it has to wait.
    bint (*while_paused)(void* self, const char* request, uint32_t size, Vec[char]* answer) noexcept nogil
    # The ticket of a blocked request that may now succeed or has timed out; 0 if none. The host evaluates it again or
    # forgets it.
    uint64_t (*woken)(void* self, int64_t now_ms) noexcept nogil
    # When the next blocked request times out; INT64_MAX: never.
    int64_t (*timeout_ms)(const void* self) noexcept nogil
    # The caller of this blocked request has given up.
    void (*forget)(void* self, uint64_t ticket) noexcept nogil
    # The changes since the last entry, for the log. Null if there are none, or (with `failed`) without memory.
    Blob* (*entry)(void* self, bint* failed) noexcept nogil
    # The current size of that entry.
    uint64_t (*entry_bytes)(const void* self) noexcept nogil
    # The log accepted the entry at this index. False without memory: the member stops.
    bint (*logged)(void* self, uint64_t index) noexcept nogil
    # The log refused the entry: undo everything evaluated since the last accepted one.
    void (*refused)(void* self) noexcept nogil
    # Evaluates the removal of some expired keys, and of other things that are no longer needed. True: there are more.
    bint (*collect)(void* self, int64_t now_ms) noexcept nogil
    # The instant at which `collect` has something to do next; INT64_MAX: nothing is scheduled.
    int64_t (*due_ms)(const void* self) noexcept nogil
    # On any member, in any role: frees some of what is no longer needed. True: there is more.
    bint (*tidy)(void* self) noexcept nogil
