"""Measures the memory of one state of the store. Memory that only older states still use is not counted."""

from libc.stdint cimport uint32_t, uint64_t

from tenure._store.tree.compiled cimport KEYSPACE_COUNT, Root, Shared, Versions, allocated_bytes


cdef inline uint64_t state_bytes(const Root* root) noexcept nogil:
    cdef uint64_t bytes = allocated_bytes(sizeof(Shared)) + 2 * allocated_bytes(sizeof(Root))
    cdef uint32_t i
    for i in range(<uint32_t>KEYSPACE_COUNT):
        bytes += root.databases[i].bytes
    return bytes


cdef inline uint64_t head_bytes(const Versions* v) noexcept nogil:
    """Return the memory that the store will use once no reader needs an older state.

    Eviction uses this number, because removing keys cannot free memory that readers retain.
    """
    # `state_bytes` can exceed the memory in use: if copied keys share a value, it counts that value once for each key.
    return min(state_bytes(&v.head), v.space.used_bytes)
