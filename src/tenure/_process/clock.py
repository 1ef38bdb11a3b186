"""The clocks for deadlines and durations. Only the difference between two readings of one clock means something.

`now_s` keeps running while the machine is suspended. The operating system's timeouts do not, so a wait that must end at
an instant of this clock sleeps in short steps. `monotonic_s` and `monotonic_ns` stop during a suspend. They read the
clock of the compiled core's waits, so the engine's deadlines come from them.

Use these instead of `time.monotonic`. In users' tests, freezegun replaces that function, but not the core's clock.
"""

from __future__ import annotations

import time
from functools import partial

__all__ = ["monotonic_ns", "monotonic_s", "now_s", "wall_ms"]

shift_ms = 0  # only the sandbox of tests changes it

if hasattr(time, "clock_gettime"):  # on macOS, the monotonic clock counts a suspend
    now_s = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
    monotonic_s = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    monotonic_ns = partial(time.clock_gettime_ns, time.CLOCK_MONOTONIC)
else:  # and so it does on Windows
    now_s = monotonic_s = partial(time.monotonic)  # noqa: TID251 - freezegun does not look inside a partial
    monotonic_ns = partial(time.monotonic_ns)  # noqa: TID251


def wall_ms() -> int:
    """Return this machine's Unix time."""
    return time.time_ns() // 1_000_000 + shift_ms
