"""The clock with which clients measure durations. It keeps running while the machine is suspended.

Only its differences mean something. The operating system's timeouts do not advance during a suspend, so a wait that
must end at an instant of this clock sleeps in short steps.
"""

from __future__ import annotations

import time
from functools import partial

__all__ = ["now_s", "wall_ms"]

shift_ms = 0  # only the sandbox of tests changes it

if hasattr(time, "clock_gettime"):  # on macOS, the monotonic clock counts a suspend
    now_s = partial(time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))
else:  # and so it does on Windows
    now_s = partial(time.monotonic)


def wall_ms() -> int:
    """Return this machine's Unix time."""
    return time.time_ns() // 1_000_000 + shift_ms
