# Reports a store's memory use. Thread-safe.

from libc.stdint cimport uint64_t

from tenure._store.state.compiled cimport Store


cdef uint64_t bytes_in_use(const Store* store) noexcept nogil
