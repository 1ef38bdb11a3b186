"""Target: the commands of Redis. Pure; any thread."""

from libc.stdint cimport uint32_t, uint64_t

cdef const char* fuzz_redis(const char* data, size_t size, uint64_t* accepted) noexcept nogil
# A `Resealer` that sometimes changes the input's header, which blind mutations rarely hit.
cdef size_t vary_header(char* data, size_t size, size_t limit, uint32_t seed) noexcept nogil
