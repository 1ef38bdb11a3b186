"""Fuzz target: rosters received from other hosts. Pure; any thread."""

from libc.stdint cimport uint64_t

cdef const char* fuzz_roster(const char* data, size_t size, uint64_t* accepted) noexcept nogil
