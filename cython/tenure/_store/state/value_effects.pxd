# Effects on whole values. `effects.pxd` has the rules that all effects follow.

from libc.stdint cimport int64_t, uint32_t, uint64_t

from tenure._store.tree.compiled cimport Key

cdef bint put_string(Head* h, uint32_t database, Key key, int64_t expiry_ms, Key value) noexcept nogil
cdef bint drop_key(Head* h, uint32_t database, Key key) noexcept nogil
cdef bint set_expiry(Head* h, uint32_t database, Key key, int64_t expiry_ms) noexcept nogil
# Replaces `gone` bytes at `at` in a string, creating it if needed and padding it with zeros up to `at`.
cdef bint splice_string(Head* h, uint32_t database, Key key, uint64_t at, uint64_t gone, Key bytes) noexcept nogil
