"""Targets: a log that is read back. One at a time: the in-memory folder replaces the file seam of the whole process."""

from libc.stdint cimport uint32_t, uint64_t

cdef const char* fuzz_log(const char* data, size_t size, uint64_t* accepted) noexcept nogil
cdef const char* fuzz_history(const char* data, size_t size, uint64_t* accepted) noexcept nogil
cdef size_t reseal_log(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil
