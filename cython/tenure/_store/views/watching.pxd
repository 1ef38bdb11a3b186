"""A watcher's position in the journal; see `watching.pyx`. One thread at a time."""

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.vec cimport Vec
from tenure._store.tree.node cimport Key
from tenure._store.views.journal cimport Journal, JournalCode, Record

cdef enum:
    WHOLE = 0xFFFFFFFF          # more changes than an atomic write has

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
    Key end                     # with null bytes: there is none
    uint64_t version            # of the last atomic write that was seen, in part or as a whole
    uint64_t number             # changes of it that were seen
    uint64_t at                 # in the journal; meaningless unless `placed`
    bint placed
    Record record
    Vec[KeyChange] found        # in `record`

# Reads the next record. After JOURNAL_READ, `found` has its new changes in the range, perhaps none.
cdef JournalCode watch_next(Watch* w) noexcept nogil
cdef void watch_release(Watch* w) noexcept nogil
