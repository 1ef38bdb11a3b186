# The lease clock (suspend-aware, monotonic), the timeout clock and the wall clock. Thread-safe; see `clock.hpp`.

from libc.stdint cimport int64_t
from libcpp.atomic cimport atomic


cdef extern from "tenure/_core/clock.hpp" namespace "tenure" nogil:
    const int LEASE_CLOCK
    # the lease clock's id, which tests change; each extension module has its own copy
    atomic[int] clock_source

    int64_t clock_now_ns() noexcept                       # the lease clock; 0 if unreadable, and no lease is valid at 0
    int64_t clock_monotonic_ns() noexcept                 # for timeouts and waits
    int64_t clock_monotonic_coarse_ns() noexcept          # CLOCK_MONOTONIC, cheaper but up to a few milliseconds old
    int64_t clock_wall_ms() noexcept                      # milliseconds since 1970; 0 = cannot be read
    int64_t clock_granularity_ns() noexcept               # the resolution of the lease clock; 0 = unknown
