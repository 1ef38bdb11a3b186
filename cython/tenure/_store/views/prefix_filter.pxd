"""The key prefixes that a process watches, and the futex on which it waits for changes; see `prefix_filter.hpp`.

Thread-safe.
"""

from libc.stdint cimport int64_t, uint32_t
from libcpp.atomic cimport atomic


cdef extern from "tenure/_store/views/prefix_filter.hpp" namespace "tenure" nogil:
    cdef cppclass PrefixFilter:
        atomic[uint32_t] round

    void filter_update(PrefixFilter* f, const char* prefix, uint32_t size, int step) noexcept
    bint filter_is_empty(const PrefixFilter* f) noexcept
    bint filter_matches(const PrefixFilter* f, const char* key, uint32_t size) noexcept
    void filter_wake(PrefixFilter* f) noexcept
    void filter_sleep(PrefixFilter* f, uint32_t round, int64_t deadline_ns) noexcept
