# The value log: what watchers need to know about a change, but cannot read from its effect.
#
# The effect of an append, a rename or a new TTL does not contain the resulting value, and a deletion does not say whether
# the key held a string. So the store adds a *note* when it carries out such an effect in database 0:
#
#     effect                                  without a note      with a value      with `NOTE_COLLECTION`
#     DROP; the source of MOVE                a string is gone                      only a collection is gone
#     SPLICE, EXPIRY; the target of MOVE      only a collection   the new value     a collection has replaced a string
#     and COPY                                has changed
#
# A note is identified by its version and its *ordinal*, the number of earlier such effects in its atomic write. A leader
# adds notes before the commit. If it rolls them back, they are removed when their version is used again.
#
# A note always has the value's size and digest, so the value can also be recognized in a later state. The value itself is
# copied if it is small, or if a `WatchProbe` says that its key is being watched.

from libc.stdint cimport uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._store.tree.compiled cimport Key

cdef extern from "tenure/_store/state/value_log.hpp" namespace "tenure" nogil:
    cdef cppclass StoredNote:
        atomic[uint64_t] version
        atomic[uint32_t] ordinal
        atomic[uint32_t] size
        atomic[uint64_t] position
        atomic[uint64_t] digest

    cdef cppclass ValueLog:
        atomic[uint64_t] first_note
        atomic[uint64_t] end_note
        atomic[uint64_t] lost_version
        atomic[uint64_t] first_byte
        uint64_t end_byte
        StoredNote* notes
        char* values

cdef enum:
    # Special values of `ValueNote.size`, all larger than any value.
    NOTE_COLLECTION = 0x7FFFFFFD
    NOTE_ABSENT = 0x7FFFFFFE    # the change has no note
    NOTE_LOST = 0x7FFFFFFF      # if the change had a note, it has been overwritten

cdef struct ValueNote:
    uint32_t size
    bint has_copy               # the value was copied into the log, where it may since have been overwritten
    uint64_t position           # where that copy begins
    uint64_t digest

cdef struct WatchProbe:
    # Tells the thread that changes the store whether some group of watchers may be waiting for changes of a key.
    void* self
    bint (*is_watched)(void* self, Key key) noexcept nogil

# ---- functions for readers, on any thread

# Returns the note of a committed change.
cdef ValueNote value_log_find(const ValueLog* log, uint64_t version, uint32_t ordinal) noexcept nogil
# Copies the value of a note that `has_copy` to `into`. Returns False if it has been overwritten.
cdef bint value_log_read(const ValueLog* log, const ValueNote* note, char* into) noexcept nogil
# Whether the note's value is the beginning of `later`, as it is after appends and changes of the TTL.
cdef bint note_is_start_of(const ValueNote* note, Key later) noexcept nogil
