"""The leader's side of grants (rules 13, 14, 16 and 17 in docs/internals/lease-safety.md)."""

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport Message

# How much of what a quorum has stored may be committed now.
cdef uint64_t grants_allow(Raft* r, uint64_t stored) noexcept nogil
# After each of these two, more may be committed, and promises may be free to be released.
cdef void grants_on_report(Raft* r, const Message* m) noexcept nogil
cdef void grants_review(Raft* r) noexcept nogil         # ends those that have run out, and recalls those that must end
cdef bint grants_are_awaited(const Raft* r) noexcept nogil      # something waits for a grant, whose end no message may announce
