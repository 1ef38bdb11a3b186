# Checks log entries, and the state that they produce.

from libc.stdint cimport uint64_t

from tenure._store.tree.compiled cimport Root

# Whether an entry is complete and has only effects that this build knows. Changes nothing.
cdef bint effects_check(const char* bytes, uint64_t size) noexcept nogil
# Returns the digest of a committed state: the published one, or one that a reader holds. The digest is equal on all
# members at the same log index.
cdef uint64_t state_digest(const Root* root) noexcept nogil
