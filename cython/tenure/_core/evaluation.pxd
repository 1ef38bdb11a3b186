"""What a host asks of a state machine whose leader decides: requests in, answers out, and what they changed for the log.

Such a machine is given *requests* where it leads, one at a time, each evaluated against everything that was evaluated before
it, and *entries*, which say what came of them, everywhere (`StateMachine.apply`). See docs/design/0007-evaluation.md.

All functions run on the host's loop thread. `self` is the state machine's. Instants are the group's time in milliseconds
(_raft/group_time.pyx); the date, which is Unix time, is that plus an offset which the machine keeps in its state.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._core.blob cimport Blob
from tenure._core.vec cimport Vec

cdef enum EvaluationCode:
    EVALUATION_DONE = 0         # `answer` says what came of it, be it a refusal
    EVALUATION_BLOCKED = 1        # nothing was changed and nothing answered: it may be made again when `woken` names its ticket
    EVALUATION_PAUSED = 2       # it is not over: `resume`, until it is. Nothing else is evaluated meanwhile; see `beside`
    EVALUATION_MALFORMED = 3    # no request of this machine's: nothing was changed
    EVALUATION_NO_MEMORY = 4    # ... for the answer, or for what is evaluated: nothing was changed
    EVALUATION_TOO_LARGE = 5    # it would make a value above the limit: nothing was changed

cdef struct Evaluation:
    # Builds differ in what they understand: the highest kind of change that this one knows, 1 to 255.
    uint32_t kinds
    # Every member knows the kinds of changes up to this one: they may stand in the log. Until it is told only those may that
    # every build knows.
    void (*agree)(void* self, uint32_t kinds) noexcept nogil
    # Whether this build knows everything in an entry. Asked when it could not be applied.
    bint (*understands)(const void* self, const char* entry, uint32_t size) noexcept nogil
    # Before anything else: above `max_bytes` the machine refuses what would make it larger, UINT64_MAX: there is no limit; and
    # it makes no single value of more than `max_value_bytes`.
    void (*limit)(void* self, uint64_t max_bytes, uint64_t max_value_bytes) noexcept nogil
    # On any member: the group's time is this machine's lease clock and so many nanoseconds.
    void (*clock)(void* self, int64_t ahead_ns) noexcept nogil
    # On any member: the state holds everything that was committed before the lease clock showed `fresh_ns` (0: unknown), and
    # that clock advances by at least `slowest_rate` seconds a second. See _raft/freshness.pyx.
    void (*fresh)(void* self, int64_t fresh_ns, double slowest_rate) noexcept nogil
    # Of the committed state: the time that it has reached, and the offset of the date.
    void (*instants)(const void* self, int64_t* time_ms, int64_t* offset_ms) noexcept nogil
    # As leader, about once a second: what the voters' wall clocks say. The machine moves the date when that differs for long.
    void (*date)(void* self, int64_t now_ms, int64_t wall_ms) noexcept nogil
    # This member leads in `term`, and everything that it inherited, up to `applied`, is applied: evaluation begins.
    void (*lead)(void* self, uint64_t term, uint64_t applied) noexcept nogil
    # It leads no more, or hands over: forget every result that is not committed, and every blocked request.
    void (*follow)(void* self) noexcept nogil
    # An EvaluationCode. `ticket`: the host's name for this request, never 0, in order of arrival.
    int (*evaluate)(
        void* self, uint64_t ticket, const char* request, uint32_t size, int64_t now_ms, Vec[char]* answer) noexcept nogil
    # Goes on with the request that paused, for about a millisecond. `give_up`: it ends now, and nothing of it stays.
    int (*resume)(void* self, Vec[char]* answer, bint give_up) noexcept nogil
    # While a request is paused: whether another can be answered at once, since it changes nothing and asks for nothing that the
    # log has to confirm (it ends the one that is paused, or is told to come later). False: it waits, too.
    bint (*beside)(void* self, const char* request, uint32_t size, Vec[char]* answer) noexcept nogil
    # A request that waits, and that may find what it waits for by now, or has waited long enough; it is evaluated again, or
    # forgotten. 0: there is none.
    uint64_t (*woken)(void* self, int64_t now_ms) noexcept nogil
    # The instant at which one of them will have waited long enough; INT64_MAX: none, ever.
    int64_t (*patience_ms)(const void* self) noexcept nogil
    # Nobody waits for this one any more.
    void (*forget)(void* self, uint64_t ticket) noexcept nogil
    # What was changed since the last entry, for the log; null when that is nothing, or (`failed`) without memory.
    Blob* (*entry)(void* self, bint* failed) noexcept nogil
    # How many bytes that would be by now.
    uint64_t (*entry_bytes)(const void* self) noexcept nogil
    # The log took it under this index. False without memory: the member stops.
    bint (*logged)(void* self, uint64_t index) noexcept nogil
    # It did not: everything evaluated since the last entry that it took is undone.
    void (*refused)(void* self) noexcept nogil
    # Evaluates the removal of some of what has ended by now. True: there is more.
    bint (*collect)(void* self, int64_t now_ms) noexcept nogil
    # The instant at which `collect` has something to do next; INT64_MAX: never, as things stand.
    int64_t (*due_ms)(const void* self) noexcept nogil
    # On any member, in any role: frees some of what is no longer needed. True: there is more.
    bint (*tidy)(void* self) noexcept nogil
