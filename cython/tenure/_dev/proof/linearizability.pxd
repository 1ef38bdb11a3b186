# The linearizability checker's interface for compiled callers, such as the simulator.
#
# A history is an array of `Operation`s, each eight int64s. A value is encoded in one int64 word: `integer_word` for an
# integer, 2 * id + 1 for an interned string, or `word_absent`. Fields by kind (`out` is valid only with STATUS_OK):
#
#     OP_SET   arg1 = value written
#     OP_GET   out = value or absent
#     OP_INCR  arg1 = delta (a plain integer, not a word); out = new value's word, or word_not_integer()
#     OP_CAS   arg1 = expected value or absent, arg2 = new value; out = 1 or 0
#     OP_DEL   out = number of keys removed, 1 or 0
#
# Set up a `Checker` with `checker_init` and free it with `checker_release`. It reuses its buffers and is not thread-safe.

from libc.limits cimport LLONG_MIN
from libc.stddef cimport size_t
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libcpp cimport bool as cbool

from tenure._core.vec cimport Vec


cdef extern from "tenure/_dev/proof/linearizability.hpp" namespace "tenure" nogil:
    cdef struct Operation:
        int64_t key
        int64_t kind
        int64_t arg1
        int64_t arg2
        int64_t out
        int64_t call
        int64_t ret
        int64_t status

    cdef struct HistoryItem:
        int64_t arg1
        int64_t arg2
        int64_t out
        int64_t call
        int64_t ret
        int64_t horizon
        uint32_t source
        int32_t slot
        int32_t twin
        uint8_t kind
        cbool unknown
        cbool observer
        cbool blind

    cdef struct HistoryEvent:
        int64_t time
        uint32_t type
        uint32_t item

    cdef struct Seen:
        int64_t value
        int64_t last

    cdef struct Frame:
        uint32_t config
        uint32_t path_size
        int32_t item

    void sort_by_key_and_call(uint32_t* order, size_t count, const Operation* ops) noexcept
    void sort_events(HistoryEvent* events, size_t count) noexcept
    void sort_seen(Seen* seen, size_t count) noexcept
    const Seen* find_seen(const Seen* seen, size_t count, int64_t value) noexcept
    void sort_by_effect(uint32_t* order, size_t count, const HistoryItem* items) noexcept
    int lowest_bit(uint64_t word) noexcept


cdef enum CheckOutcome:
    LINEARIZABLE = 0
    VIOLATION = 1
    UNDECIDED = 2
    BAD_INPUT = -1       # Result.operation is the bad operation
    NO_MEMORY = -2

# Reserved encodings that no real value maps to.
cdef inline int64_t word_absent() noexcept nogil:
    return LLONG_MIN

cdef inline int64_t word_not_integer() noexcept nogil:
    return LLONG_MIN + 1

cdef inline int64_t word_unnamed() noexcept nogil:
    """Represents any string that no other operation on the key uses. Unknown writes of these are equivalent."""
    return LLONG_MIN + 3

# Integers, including sums of increments, must stay within +/-2^60, or the result is BAD_INPUT.
cdef inline int64_t integer_word(int64_t value) noexcept nogil:
    return value * 2


cdef struct Result:
    int64_t key           # the failing key, or else the last one searched
    int64_t operation     # VIOLATION: index of the operation that cannot be placed; BAD_INPUT: of the bad operation
    int64_t state         # VIOLATION: the word of the key's value after the longest linearizable prefix
    int64_t keys          # keys searched
    int64_t steps         # events passed and configurations entered, over all keys


cdef struct Checker:
    int64_t max_steps       # per key, beyond the steps of one pass without backtracking
    int64_t max_bytes       # of memoised configurations, per key
    Result result
    Vec[uint32_t] prefix    # VIOLATION: the longest linearizable prefix, as indexes into the history, in a legal order
    Vec[int64_t] undecided  # keys that hit a search limit
    # The remaining fields are private to the search.
    Vec[uint32_t] order
    Vec[uint32_t] scratch
    Vec[HistoryItem] items
    Vec[HistoryEvent] events
    Vec[Seen] seen
    Vec[int32_t] slots
    Vec[uint64_t] live
    Vec[uint64_t] observing
    Vec[uint64_t] placed
    Vec[uint64_t] configs
    Vec[uint32_t] table
    Vec[Frame] stack
    Vec[uint32_t] path
    size_t words
    size_t mask
    size_t position
    size_t furthest_position
    int64_t steps_spent
    int64_t steps_allowed
