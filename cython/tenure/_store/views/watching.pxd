# A watcher's position in the journal; see `watching.pyx`. Not thread-safe.

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.state.compiled cimport ValueNote
from tenure._store.tree.compiled cimport Key

cdef enum:
    ALL_CHANGES = 0xFFFFFFFF    # a value of `Watch.changes_seen`: all changes of the atomic write `Watch.version` were seen

cdef struct KeyChange:
    uint64_t version
    uint64_t number
    uint32_t kind               # the kind of the effect; EFFECT_DROP for the source of a move
    uint32_t ordinal            # identifies the change's note in the value log
    Key key
    Key value                   # the new value, if `kind` is EFFECT_STRING

cdef enum ChangeResult:
    RESULT_NONE = 0             # no string has changed, so there is nothing to report
    RESULT_DELETED = 1
    RESULT_VALUE = 2            # the new value is `KeyChange.value`
    RESULT_NOTED = 3            # the new value must be found through its note

cdef struct Watch:
    # The creator sets the fields from `journal` to `number`, and zeroes the others.
    const Journal* journal
    Key first
    Key end                     # exclusive; if `end.bytes` is null, there is no upper bound
    uint64_t version            # the version of the last atomic write that was seen, in part or as a whole
    uint64_t changes_seen       # how many changes of the atomic write `version` were seen, or ALL_CHANGES for all
    uint64_t position           # the position in the journal; meaningless unless `has_position`
    bint has_position
    JournalRecord record
    Vec[KeyChange] changes      # the changes that `watch_next` found; their keys and values point into `record`

# Reads the next record. After JOURNAL_OK, `changes` has the record's unseen changes in the watched range, perhaps none.
cdef JournalCode watch_next(Watch* w) noexcept nogil
# Returns what to report for a change. Fills in `note` if the result is RESULT_NOTED.
cdef ChangeResult change_result(const Journal* j, const KeyChange* one, ValueNote* note) noexcept nogil
cdef void watch_release(Watch* w) noexcept nogil
