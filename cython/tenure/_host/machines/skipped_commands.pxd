# Decides whether to skip a command for which a Python state machine raised an exception. Loop thread only.

from libc.stdint cimport int64_t, uint64_t

from tenure._host.state.compiled cimport Member

# Call when the machine has raised an exception for the command at `index`. Index 0 means that a batch failed, and the
# faulty command is not known; the machine then applies that batch's commands one by one. `is_from_environment`: see
# `PythonMachine`.
cdef void skipping_on_exception(Member* m, uint64_t index, bint is_from_environment, int64_t now_ns) noexcept nogil
# Whether rollbacks have piled up, so that new commands must be rejected.
cdef bint skipping_is_overloaded(const Member* m, int64_t now_ns) noexcept nogil
# The index of a command that the machine cannot pass until a leader decides whether it is skipped; otherwise 0.
cdef uint64_t skipping_undecided_index(const Member* m) noexcept nogil
# Takes the next step in deciding whether to skip a command that raised. Call in every iteration of the loop, before
# `python_dispatch`. Sets `more` if the Raft core has new output. Returns OK, or the code that the member must fail with.
cdef int skipping_step(Member* m, int64_t now_ns, int64_t monotonic_ns, bint* more) noexcept nogil
