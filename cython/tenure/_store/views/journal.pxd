# The journal: a ring of recently applied entries, for watchers. The oldest entries are overwritten.
#
#     record     version before it, version after it, size of the entry in bytes, the entry; in words of 8 bytes
#
# The applying thread writes and never waits. Readers copy a record and then check that it was not overwritten. Versions are
# the same on all members, so a reader can continue on another member or after a restart, if the ring reaches back far
# enough.
#
# Only strings of database 0 can be watched. Once another database is in use, atomic writes that change no such string are
# left out, so that a cache does not overwrite the watchers' history. One empty summary (journal_summary.pxd) stands for any
# number of omitted writes. That summary is added before the next record, so each record still begins at the version at which
# the previous record ends.
#
# The journal's memory also holds the value log (state/value_log.pxd), which has the values that the entries leave out.
#
# A *position* counts words since the journal was created.

from libc.stdint cimport uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.vec cimport Vec
from tenure._store.state.compiled cimport ValueLog
from tenure._store.views.prefix_filter cimport PrefixFilter

cdef enum:
    JOURNAL_WORDS = 1 << 19     # 4 MiB

cdef extern from "tenure/_store/views/journal.hpp" namespace "tenure" nogil:
    const uint64_t JOURNAL_LANDMARKS

    cdef cppclass Journal:
        atomic[uint32_t] references
        atomic[uint64_t] oldest
        atomic[uint64_t] newest
        atomic[uint64_t] recorded
        atomic[uint64_t] version
        bint filters
        uint64_t examined
        atomic[uint64_t]* landmarks
        PrefixFilter* prefix_filter() noexcept
        ValueLog* value_log() noexcept

cdef struct JournalRecord:
    uint64_t version_before
    uint64_t version_after
    Vec[char] entry             # copied in whole words, so bytes beyond `size` may follow
    uint64_t size
    uint64_t next               # where the next record begins

cdef enum JournalCode:
    JOURNAL_OK = 0
    JOURNAL_END = 1             # no record at this position yet
    JOURNAL_UNAVAILABLE = 2     # the record was overwritten, or its changes cannot be listed
    JOURNAL_NO_MEMORY = 3

cdef inline uint64_t journal_bytes() noexcept nogil:
    return sizeof(Journal) + 8 * JOURNAL_WORDS + sizeof(PrefixFilter) + sizeof(ValueLog)

# Returns an empty journal that starts after `version`, with one reference; null if out of memory. `memory` is null, or a
# block of `journal_bytes()` that the caller owns and that outlives every reference.
cdef Journal* journal_new(uint64_t version, void* memory) noexcept nogil
cdef void journal_retain(Journal* j) noexcept nogil
cdef void journal_release(Journal* j) noexcept nogil   # the last release frees the journal; `j` may be null

# ---- functions only for the thread that applies log entries

# Appends an entry that takes the store from version `before` to version `after`. Readers can see the record at once.
# Sleeping readers are woken only by the next `journal_publish_version`, whose argument is the store's newest version.
cdef void journal_add(Journal* j, uint64_t before, uint64_t after, const char* entry, uint64_t size) noexcept nogil
cdef void journal_publish_version(Journal* j, uint64_t version) noexcept nogil
# Wakes the process that owns the filter `f`, if the announced records from position `at` on may change a key that it
# watches, or if its watchers must catch up with the ring (see WAKE_INTERVAL_WORDS in journal.pyx).
# `journal_publish_version` calls this function for the member's own process.
cdef void journal_notify(const Journal* j, uint64_t at, PrefixFilter* f) noexcept nogil
# Drops all records, and continues after `version`. Call it when the state was replaced, since earlier records do not lead
# to the new state.
cdef void journal_restart(Journal* j, uint64_t version) noexcept nogil

# ---- functions for readers, on any thread

# Reads the record at position `at`. With `head`, reads only its versions and size, without the entry.
cdef JournalCode journal_read(const Journal* j, uint64_t at, bint head, JournalRecord* into) noexcept nogil
