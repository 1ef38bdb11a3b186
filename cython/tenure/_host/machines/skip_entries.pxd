"""Log entries that tell all members to skip the command at an earlier index. `skipped_commands.pyx` writes them."""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._host.state.member_state cimport Member
from tenure._raft.types cimport Entry

cdef enum SkipDecision:
    DECISION_APPLY = 0
    DECISION_PENDING = 1         # undecided: neither this command nor later entries may be applied yet
    DECISION_SKIP = 2            # all members skip this command

cdef enum HostEntryKind:
    HOST_SKIP = 1               # `value` is the index of the command to skip
    HOST_CODE_NOTE = 2          # `value` is a fingerprint (`code_notes.pyx`). Releases up to 3dd9f532 ignore this kind.

cdef struct HostEntry:
    # The payload of an ENTRY_HOST entry. `engine/_runtime/code_history.py` reads it, too.
    uint32_t what
    uint32_t unused
    uint64_t value

# As leader, appends an ENTRY_HOST entry. Returns whether it did.
cdef bint host_entry_propose(Member* m, uint32_t what, uint64_t value, int64_t now_ns) noexcept nogil
# Returns whether `entry` is an ENTRY_HOST entry of the kind `what`, and if so, sets `value`.
cdef bint host_entry_decode(const Entry* entry, uint32_t what, uint64_t* value) noexcept nogil
cdef bint has_skip_entry(const Member* m, uint64_t index) noexcept nogil
cdef int skip_decision(const Member* m, uint64_t index) noexcept nogil
# Updates the member's list of skip entries. Call when `entries` are appended to the log, where they overwrite any older
# entries at the same indexes. Returns False if out of memory.
cdef bint skip_entries_note(Member* m, const Entry* entries, size_t count) noexcept nogil
