"""Decides when to reopen a member after a transient failure.

A failed engine cannot resume. Instead it is closed, and a new engine recovers from disk as it would after a crash.
"""

import math
import os

from tenure._process.backoff import Backoff
from tenure._process.clock import monotonic_s
from tenure.engine._runtime.outcome import TRANSIENT_FAILURES
from tenure.engine.protocol import State
from tenure.errors import Closed, DiskFull
lazy from tenure.engine.native import NativeEngine

FIRST_PAUSE_S = 1.0
MAX_PAUSE_S = 30.0
BACKOFF_RESET_S = 120.0  # the backoff resets after this long without an attempt
SPARE_BYTES = 256 << 10  # for the small files that are rewritten at startup


def transient_failure(engine: NativeEngine) -> str | None:
    """Return why the member failed if the failure is transient, otherwise None."""
    try:
        cause = engine.status().failure if engine.state is State.FAILED else None
    except Closed:
        return None
    return cause if cause in TRANSIENT_FAILURES else None


def has_files(engine: NativeEngine) -> bool:
    """Whether the member's files still exist. Without them, reopening would create an empty store."""
    return os.path.exists(os.path.join(engine.directory, "identity"))  # noqa: PTH110, PTH118 - these never raise


def has_disk_space(engine: NativeEngine) -> bool:
    """Whether the disk has space for another log segment. Quotas are not considered."""
    try:
        disk = os.statvfs(engine.directory)
    except OSError:
        return True  # let the attempt to reopen report the error
    blocks = disk.f_bfree if os.geteuid() == 0 else disk.f_bavail
    return blocks * disk.f_frsize >= engine.config.segment_bytes + SPARE_BYTES


class Reopening:
    """Backs off between attempts to reopen a directory, since each attempt loads the whole store. Not thread-safe."""

    def __init__(self) -> None:
        self._backoff = Backoff(FIRST_PAUSE_S, MAX_PAUSE_S)
        self._last_attempt_s = -math.inf
        self._due_s: float | None = None

    def is_due(self, engine: NativeEngine, cause: str) -> bool:
        """Whether to reopen the member now. Call this periodically. Returning True counts as an attempt to reopen."""
        now = monotonic_s()
        if self._due_s is None:
            if now - self._last_attempt_s > BACKOFF_RESET_S:
                self._backoff.reset()
            self._due_s = now + self._backoff.next_s()
        if now < self._due_s or not has_files(engine) or (cause == DiskFull.code and not has_disk_space(engine)):
            return False
        self._last_attempt_s, self._due_s = now, None
        return True
