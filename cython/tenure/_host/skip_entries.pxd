"""Log entries that tell all members to skip the command at an earlier index. `skipped_commands.pyx` writes them."""

from libc.stddef cimport size_t
from libc.stdint cimport uint64_t

from tenure._core.blob cimport Blob
from tenure._host.member_state cimport Member
from tenure._raft.types cimport Entry

cdef enum SkipDecision:
    DECISION_APPLY = 0
    DECISION_PENDING = 1         # undecided: neither this command nor later entries may be applied yet
    DECISION_SKIP = 2            # all members skip this command

cdef Blob* skip_entry_encode(uint64_t index) noexcept nogil  # the data of an entry of kind ENTRY_HOST; null without memory
cdef bint has_skip_entry(const Member* m, uint64_t index) noexcept nogil
cdef int skip_decision(const Member* m, uint64_t index) noexcept nogil
# Updates the index of skip entries for `entries`, which are being appended to the log and overwrite any at their indexes.
# Returns False if out of memory.
cdef bint skip_entries_note(Member* m, const Entry* entries, size_t count) noexcept nogil
