# Records which version of a Python state machine's code each command was logged under. Loop thread only.

from libc.stdint cimport int64_t, uint64_t

from tenure._host.state.compiled cimport Member

# As leader, logs this member's fingerprint, unless the log has it for this term. Call before proposing a command.
cdef void code_note_propose(Member* m, int64_t now_ns) noexcept nogil
# Returns False if out of memory.
cdef bint code_note_add(Member* m, uint64_t term, uint64_t fingerprint) noexcept nogil
# Whether any part of the log is known to have been written under a different fingerprint.
cdef bint has_code_changed(const Member* m) noexcept nogil
