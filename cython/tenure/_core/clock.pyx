"""The lease clock for Python: CLOCK_BOOTTIME on Linux, which keeps counting while the machine is suspended.

All functions are thread-safe and never raise. A failed clock read returns 0, and no lease is valid at 0.
"""

from libcpp.atomic cimport memory_order_relaxed

CLOCK_ID = LEASE_CLOCK


def now_ns() -> int:
    """The lease clock in nanoseconds; 0 when it cannot be read."""
    return clock_now_ns()


def granularity_ns() -> int:
    """The resolution of the lease clock in nanoseconds; 0 when it is unknown."""
    return clock_granularity_ns()


def wall_ms() -> int:
    """The wall clock in milliseconds since 1970. It may jump: use it for timestamps and display, never for a lease."""
    return clock_wall_ms()


def _set_source(int clock_id) -> None:
    """Switch leases and fences to another clock, for tests. An invalid id makes every clock read fail."""
    # relaxed: the clock id guards no other data
    clock_source.store(clock_id, memory_order_relaxed)
