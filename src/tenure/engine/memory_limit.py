"""`Room`: how much memory this process has, how much it may have, and a word in time when the two come close.

The limit is the least of what the machine has, what its control group allows (version 2 or 1; a container's limit),
and what `ulimit -v` says. A member whose process has less room than its peers' is the first that the kernel ends;
nobody hears of it afterwards, so it is said before. Reading takes some 50 microseconds and is done every few
seconds.
"""

from __future__ import annotations

import contextlib
import logging
import os
import resource
import time
from pathlib import Path

__all__ = ["Room", "limit_bytes", "resident_bytes"]

logger = logging.getLogger("tenure.engine")

EVERY_S = 5.0
CLOSE = 0.9  # of the limit: said once ...
CALM = 0.8  # ... and again after it was below this
UNLIMITED = 1 << 60  # what control groups write where there is no limit is about that much
GROUPS = Path("/sys/fs/cgroup")


def resident_bytes() -> int:
    """What this process has in memory now."""
    with contextlib.suppress(OSError, ValueError, IndexError):
        return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    return 0


def limit_bytes(groups: Path = GROUPS) -> int:
    """What this process may have, as far as can be known from inside."""
    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    addresses = resource.getrlimit(resource.RLIMIT_AS)[0]
    if addresses != resource.RLIM_INFINITY:
        limits.append(addresses)
    for name in ("memory.max", "memory/memory.limit_in_bytes"):
        with contextlib.suppress(OSError, ValueError):  # no such file, or "max"
            limits.append(int((groups / name).read_text()))
    return min(limit for limit in limits if 0 < limit < UNLIMITED)


class Room:
    """Looks now and then, and warns. One thread."""

    def __init__(self, member: int, groups: Path = GROUPS) -> None:
        """`member` is who warns."""
        self._member = member
        self._groups = groups
        self._next_s = 0.0
        self._said = False

    def look(self) -> None:
        """Does nothing most of the time."""
        now = time.monotonic()
        if now < self._next_s:
            return
        self._next_s = now + EVERY_S
        resident, limit = resident_bytes(), limit_bytes(self._groups)
        if resident > limit * CLOSE and not self._said:
            self._said = True
            logger.warning(
                "member %d: this process has %d of the %d MiB of memory that it may have, and ends when it wants more; "
                "set max_memory_bytes, the same on all members, or give it more room",
                self._member,
                resident >> 20,
                limit >> 20,
                extra={"event": "little_room", "member": self._member, "resident": resident, "limit": limit},
            )
        elif resident < limit * CALM:
            self._said = False
