"""A watcher's position in the journal; see `watching.pyx`. One thread at a time."""

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.node cimport Key
from tenure._store.views.journal cimport Journal, JournalCode, Record

cdef enum:
    WHOLE = 0xFFFFFFFF          # as a cursor's `number`: all changes of that atomic write were seen

cdef struct KeyChange:
    uint64_t version
    uint64_t number
    uint32_t kind               # EFFECT_DROP; EFFECT_STRING, with `value`; else the value must be read from the state
    Key key
    Key value

cdef struct Watch:
    # Begins zeroed, except for the fields up to `number`.
    const Journal* journal
    Key first
    Key end                     # exclusive; if `end.bytes` is null, there is no upper bound
    uint64_t version            # of the last atomic write that was seen, in part or as a whole
    uint64_t number             # how many changes of that atomic write were seen
    uint64_t at                 # the position in the journal; meaningless unless `placed`
    bint placed
    Record record
    Vec[KeyChange] found        # their keys and values point into `record`

# Reads the next record. After JOURNAL_READ, `found` has the record's unseen changes in the watched range, perhaps none.
cdef JournalCode watch_next(Watch* w) noexcept nogil
cdef void watch_release(Watch* w) noexcept nogil
