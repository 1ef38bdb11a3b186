"""The leader's side of grants (rules 13, 14, 16 and 17 in docs/internals/lease-safety.md)."""

from libc.stdint cimport uint64_t

from tenure._raft.state cimport Raft
from tenure._raft.types cimport Message

# Returns the highest index that the grants allow to be committed, given that a quorum has stored the log up to `stored`.
cdef uint64_t grants_allow(Raft* r, uint64_t stored) noexcept nogil
# After either of the next two functions, the caller must retry what waits for grants: commits, and the release of promises.
cdef void grants_on_report(Raft* r, const Message* m) noexcept nogil
cdef void grants_review(Raft* r) noexcept nogil         # ends expired grants, and recalls those that must end early
# Whether a commit or a recall waits for a grant. The grant may expire without any message, so the host must keep ticking.
cdef bint grants_are_awaited(const Raft* r) noexcept nogil
