# Records under which code of a Python state machine each command was logged. Loop thread only.

from libc.stdint cimport int64_t, uint64_t

from tenure._host.state.compiled cimport Member

# As leader, logs this member's fingerprint, unless the log has it for this term. Call before proposing a command.
cdef void code_note_propose(Member* m, int64_t now_ns) noexcept nogil
# Returns False if out of memory.
cdef bint code_note_add(Member* m, uint64_t term, uint64_t fingerprint) noexcept nogil
# Whether some of the log is known to come from other code.
cdef bint has_code_changed(const Member* m) noexcept nogil
