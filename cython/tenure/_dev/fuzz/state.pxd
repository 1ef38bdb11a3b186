"""Targets: what the store reads from the log and from dumps. Pure; any thread."""

from libc.stdint cimport int64_t, uint64_t

from tenure._store.state.store cimport Store

cdef struct Pair:
    Store* leader
    Store* follower
    uint64_t index              # of the last entry

# These return null, or the invariant that did not hold.
cdef const char* commit(Pair* pair) noexcept nogil                      # both apply what the leader has evaluated
cdef const char* collect(Pair* pair, int64_t now_ms) noexcept nogil     # ... after one round of removing what has expired
cdef const char* through_a_dump(Store* store, Store* into) noexcept nogil

cdef uint64_t state_bytes(const Store* store) noexcept nogil

cdef const char* fuzz_entry(const char* data, size_t size, uint64_t* accepted) noexcept nogil
cdef const char* fuzz_dump(const char* data, size_t size, uint64_t* accepted) noexcept nogil
