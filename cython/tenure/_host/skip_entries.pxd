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

# Returns the payload of the ENTRY_HOST entry that skips the command at `index`, or null if out of memory.
cdef Blob* skip_entry_encode(uint64_t index) noexcept nogil
cdef bint has_skip_entry(const Member* m, uint64_t index) noexcept nogil
cdef int skip_decision(const Member* m, uint64_t index) noexcept nogil
# Updates the member's list of skip entries. Call when `entries` are appended to the log, where they overwrite any older
# entries at the same indexes. Returns False if out of memory.
cdef bint skip_entries_note(Member* m, const Entry* entries, size_t count) noexcept nogil
