# How much memory a store uses. Any thread may ask.

from libc.stdint cimport uint64_t

from tenure._store.state.compiled cimport Store


cdef uint64_t bytes_in_use(const Store* store) noexcept nogil
