"""`Reopening`: decides when a member that failed for a passing reason is opened again.

A failed member is never continued. It is closed, and a new one recovers from the files, as after a crash.
"""

from __future__ import annotations

import math
import os
from typing import TYPE_CHECKING

from tenure._process.clock import monotonic_s
from tenure.engine._runtime.outcome import PASSING_FAILURES
from tenure.engine.protocol import State
from tenure.errors import Closed, DiskFull

if TYPE_CHECKING:
    from tenure.engine.native import NativeEngine

__all__ = ["Reopening", "passing_failure"]

FIRST_PAUSE_S = 1.0
LONGEST_PAUSE_S = 30.0
CALM_S = 120.0  # after this long without an attempt, the pauses begin anew
SPARE_BYTES = 256 << 10  # for the small files that a start replaces


def passing_failure(engine: NativeEngine) -> str | None:
    """The cause for which this member has failed, if that may pass."""
    try:
        cause = engine.status().failure if engine.state is State.FAILED else None
    except Closed:
        return None
    return cause if cause in PASSING_FAILURES else None


def has_files(engine: NativeEngine) -> bool:
    """Whether the member's files are in their place. Without them, a start would found an empty store."""
    return os.path.exists(os.path.join(engine.directory, "identity"))  # noqa: PTH110, PTH118 - these never raise


def has_disk_space(engine: NativeEngine) -> bool:
    """Whether the next file of the log would fit. A quota does not show here."""
    try:
        disk = os.statvfs(engine.directory)
    except OSError:
        return True  # the attempt will name the cause
    blocks = disk.f_bfree if os.geteuid() == 0 else disk.f_bavail
    return blocks * disk.f_frsize >= engine.config.segment_bytes + SPARE_BYTES


class Reopening:
    """Spaces the attempts for one directory, since each loads the whole store. One thread at a time."""

    def __init__(self) -> None:
        self._pause_s = FIRST_PAUSE_S
        self._attempt_s = -math.inf
        self._due_s: float | None = None

    def is_due(self, engine: NativeEngine, cause: str) -> bool:
        """Whether to open the member again now. Ask every so often; each True counts as an attempt."""
        now = monotonic_s()
        if self._due_s is None:
            if now - self._attempt_s > CALM_S:
                self._pause_s = FIRST_PAUSE_S
            self._due_s = now + self._pause_s
        if now < self._due_s or not has_files(engine) or (cause == DiskFull.code and not has_disk_space(engine)):
            return False
        self._attempt_s, self._due_s = now, None
        self._pause_s = min(2 * self._pause_s, LONGEST_PAUSE_S)
        return True
