"""Limits the time that the apply thread spends on checkpoints, comparisons and repairs, while calls wait for it."""

import contextlib
import time
lazy from collections.abc import Callable, Iterator

from tenure._process.backoff import Backoff
from tenure._process.clock import monotonic_s

SHARE = 0.005  # of one processor, for each kind of job; checkpoints and comparisons together may take 1%
SAVINGS_S = 0.05  # how much of its share a quiet member may save up
MAX_PAUSE_S = 0.035  # the manual promises 50 ms; the rest is for noticing the limit, and for writing a file
MAX_IDLE_JOB_S = 0.25  # while no call waits; the job still competes with the program's other threads
ELAPSED_FACTOR = 5  # how much longer than its processor time a job at a snapshot may last, on a busy machine
FIRST_RETRY_S, MAX_RETRY_S = 1.0, 600.0


class OutOfTime(BaseException):
    """Aborts a snapshot or a digest. Not an `Exception`, so that a user's `__getstate__` does not catch it."""


class TimeLimit:
    """The limit of one job between calls. The job must call `check` often."""

    def __init__(self, are_calls_waiting: Callable[[], bool]) -> None:
        self._are_calls_waiting = are_calls_waiting
        self._began_s = monotonic_s()
        self._first_used_s = self._last_used_s = time.thread_time()
        self._longest_step_s = 0.0

    def check(self, next_step_s: float = 0.0) -> None:
        """Raise `OutOfTime` if the job must stop. `next_step_s` estimates a step that cannot be interrupted."""
        used_s = time.thread_time()
        self._longest_step_s, self._last_used_s = max(self._longest_step_s, used_s - self._last_used_s), used_s
        if self._is_exceeded(monotonic_s() - self._began_s, used_s - self._first_used_s, next_step_s):
            raise OutOfTime

    def _is_exceeded(self, elapsed_s: float, used_s: float, next_step_s: float) -> bool:
        return next_step_s > MAX_PAUSE_S or (
            elapsed_s > MAX_PAUSE_S and (self._are_calls_waiting() or used_s > MAX_IDLE_JOB_S)
        )

    @property
    def was_overlooked(self) -> bool:
        """Whether the job has ended with a step that was too long to be interrupted, such as a `state_hash`."""
        return time.thread_time() - self._last_used_s > MAX_PAUSE_S

    @property
    def had_long_step(self) -> bool:
        """Whether any of the job's steps was too long."""
        return self._longest_step_s > MAX_PAUSE_S or self.was_overlooked


class SnapshotTimeLimit(TimeLimit):
    """The limit of a job at a regular snapshot, for which calls have to wait anyway."""

    def __init__(self, limit_s: float) -> None:
        super().__init__(lambda: True)
        self._limit_s = limit_s

    def _is_exceeded(self, elapsed_s: float, used_s: float, next_step_s: float) -> bool:
        return used_s > self._limit_s or elapsed_s > ELAPSED_FACTOR * self._limit_s


class TimeShare:
    """The processor time of one recurring job.

    Attributes:
        due_s: when the job may run again.
        paid_s: the same, without the pause after a failure.
        cost_s: what its last run took.
    """

    def __init__(self) -> None:
        self.due_s = self.paid_s = self.cost_s = 0.0
        self._backoff = Backoff(FIRST_RETRY_S, MAX_RETRY_S)

    @property
    def failures(self) -> int:
        """How many runs in a row have failed."""
        return self._backoff.failures

    @contextlib.contextmanager
    def spending(self) -> Iterator[None]:
        """Charge the block to the share."""
        began_s = time.thread_time()
        try:
            yield
        finally:
            self.cost_s = time.thread_time() - began_s
            self.due_s = self.paid_s = max(self.paid_s, monotonic_s() - SAVINGS_S / SHARE) + self.cost_s / SHARE

    def succeeded(self) -> None:
        """End the pauses that `failed` has begun."""
        self._backoff.reset()

    def failed(self) -> None:
        """Pause the job for longer each time, since the next run will probably be in vain too."""
        self.due_s = max(self.due_s, monotonic_s() + self._backoff.next_s())
