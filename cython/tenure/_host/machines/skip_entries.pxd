# Log entries that tell all members to skip the command at an earlier index. `skipped_commands.pyx` writes them.

from libc.stdint cimport uint32_t, uint64_t

from tenure._host.state.compiled cimport Member

cdef enum SkipDecision:
    DECISION_APPLY = 0
    DECISION_PENDING = 1         # undecided: neither this command nor later entries may be applied yet
    DECISION_SKIP = 2            # all members skip this command

cdef enum HostEntryKind:
    HOST_SKIP = 1               # `value` is the index of the command to skip
    HOST_CODE_NOTE = 2          # `value` is a fingerprint (`code_notes.pyx`). Releases up to 3dd9f532 ignore this kind.

cdef struct HostEntry:
    # The payload of an ENTRY_HOST entry. `engine/_machines/code_history.py` reads it, too.
    uint32_t kind
    uint32_t unused
    uint64_t value

cdef int skip_decision(const Member* m, uint64_t index) noexcept nogil
