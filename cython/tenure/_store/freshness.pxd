"""Tracks how far a copy of a store may lag behind its log. Written by the copy's `Driver`; readable from any thread.

A platform may freeze a process and stop its lease clock too. So each instant is also recorded by the wall clock, and
readers use whichever clock shows more elapsed time. Each atomic field is valid on its own, so a reader may combine
fields from different updates.
"""

from libc.math cimport INFINITY
from libc.stdint cimport int64_t
from libcpp.atomic cimport atomic, memory_order_acquire
from posix.time cimport CLOCK_REALTIME_COARSE, clock_gettime, timespec

from tenure._core.compiled cimport clock_now_ns

cdef enum:
    MAX_PREFIXES = 64

cdef struct Instant:
    atomic[int64_t] lease_ns    # the time on the lease clock; 0 if not set
    atomic[int64_t] wall_ns

cdef struct Freshness:
    # This struct is in the store's memory, so that other processes that map the store see it.
    Instant complete_as_of              # readers see everything that was committed before this instant
    # The lease expiry of each key prefix. No key with that prefix is written before then.
    Instant lease_expiries[MAX_PREFIXES]


cdef inline int64_t coarse_wall_ns() noexcept nogil:
    cdef timespec now
    clock_gettime(CLOCK_REALTIME_COARSE, &now)
    return <int64_t>now.tv_sec * 1_000_000_000 + now.tv_nsec


cdef inline double max_real_duration_s(int64_t measured_ns) noexcept nogil:
    """Convert a measured duration to an upper bound in real seconds, for a clock that runs up to 1/8 slow."""
    return measured_ns * (1e-9 * 8 / 7)


cdef inline double copy_age_s(const Freshness* f) noexcept nogil:
    """Return how many seconds this copy of the store may be behind the log; infinite if that is unknown.

    The bound holds for any state that the caller pins after this call.
    """
    # acquire: pairs with the stores in `set_instant` (driver.pyx), so the state published before them is visible
    cdef int64_t lease_ns = f.complete_as_of.lease_ns.load(memory_order_acquire)
    cdef int64_t wall_ns = f.complete_as_of.wall_ns.load(memory_order_acquire)
    cdef int64_t now_ns = clock_now_ns()
    return max_real_duration_s(max(now_ns - lease_ns, coarse_wall_ns() - wall_ns)) if 0 < lease_ns <= now_ns else INFINITY


cdef inline bint is_leased(const Freshness* f, int prefix) noexcept nogil:
    """Whether the key prefix with the index `prefix` has a valid lease.

    If so, a state that the caller pins after this call has the linearizable values of all keys with that prefix.
    """
    # acquire: pairs with the stores in `set_instant` (driver.pyx), so the state published before them is visible
    cdef int64_t lease_ns = f.lease_expiries[prefix].lease_ns.load(memory_order_acquire)
    cdef int64_t wall_ns = f.lease_expiries[prefix].wall_ns.load(memory_order_acquire)
    return 0 < clock_now_ns() < lease_ns and coarse_wall_ns() < wall_ns
