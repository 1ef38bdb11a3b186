"""`MissedRunReporter`: warns when a schedule's runs are skipped, start late, or take too long.

Each warning is logged, and also published in the store as a *problem*, which appears in the status output and the
metrics. This code runs only on tenure's background thread.
"""

import asyncio
import contextlib
import logging
import math
lazy from collections.abc import Iterator

from tenure._api import problems
from tenure._process.clock import now_s
from tenure._services.schedules.jobs import logger
from tenure._services.schedules.plans import LATE_MS
from tenure._services.schedules.timetables import date_of
lazy from tenure._api.backend import Backend
lazy from tenure._services.schedules.plans import Plan

# Shorter delays are treated as jitter and not reported, even if they make a very frequent schedule skip runs.
TOLERANCE_S = 1.0
MIN_LOG_INTERVAL_S = 60.0  # the minimum time between log messages of the same kind


class MissedRunReporter:
    """Reports the missed runs of one schedule. Skipped and overlong runs are each logged at most once a minute."""

    def __init__(self, backend: Backend, plan: Plan) -> None:
        self._backend = backend
        self._plan = plan
        self._skipped: tuple[int, int] | None = None  # skips not yet logged: (first skipped run, next run)
        self._skipped_until_ms = 0
        self._is_log_throttled = False
        self._reported_late_due_ms = 0
        self._long_run_logged_at = -math.inf

    def skipped(self, after_ms: int, next_ms: int, now_ms: int) -> None:
        """Report any runs between `after_ms` and `next_ms` as permanently skipped."""
        first_ms = self._plan.timetable(max(after_ms, self._skipped_until_ms - 1))
        if first_ms >= next_ms or now_ms - first_ms < TOLERANCE_S * 1000:
            return
        self._skipped_until_ms = next_ms
        self._skipped = (first_ms if self._skipped is None else self._skipped[0], next_ms)
        if not self._is_log_throttled:
            self._log_skipped()

    def _log_skipped(self) -> None:
        skipped, self._skipped = self._skipped, None
        self._is_log_throttled = skipped is not None
        if skipped is not None:
            first, following = (date_of(due_ms, self._plan.zone) for due_ms in skipped)
            cause = "no process could start them in time, or an earlier run took too long"
            self._report_missed(f"has skipped runs from {first} up to but not including {following}: {cause}")
            asyncio.get_running_loop().call_later(MIN_LOG_INTERVAL_S, self._log_skipped)

    def waiting(self, due_ms: int, waited_ms: int) -> None:
        """Report a run as late if this process has waited more than `LATE_MS` to start it. Reports each run once."""
        if waited_ms > LATE_MS and due_ms != self._reported_late_due_ms:
            self._reported_late_due_ms = due_ms
            cause = "an earlier run or another process held its lock, or the group was unreachable"
            self._report_missed(
                f"is {waited_ms // 1000} s late for the run due at {date_of(due_ms, self._plan.zone)}: {cause}"
            )

    def _report_missed(self, text: str) -> None:
        message = f"schedule {self._plan.name!r} {text}"
        problems.log(logger, logging.WARNING, "%s", message)
        problems.report(self._backend, "runs_missed", self._plan.name.encode(), message, lasting=False)

    @contextlib.contextmanager
    def running(self, due_ms: int) -> Iterator[None]:
        """Monitor a run. If it has no time limit, report it as overdue for as long as it delays the next run."""
        plan, is_shown = self._plan, False
        time_limit_s = (plan.timetable(due_ms) - due_ms) / 1000 + TOLERANCE_S

        def show() -> None:
            nonlocal is_shown
            is_shown = True
            message = (
                f"schedule {plan.name!r}: the run due at {date_of(due_ms, plan.zone)} has not returned after "
                f"{time_limit_s:.0f} s, and is blocking later runs: fix the job, or give it a time_limit"
            )
            problems.report(self._backend, "job_overdue", plan.name.encode(), message, lasting=True)
            if now_s() >= self._long_run_logged_at + MIN_LOG_INTERVAL_S:
                self._long_run_logged_at = now_s()
                problems.log(logger, logging.WARNING, "%s", message)

        timer = asyncio.get_running_loop().call_later(time_limit_s, show) if plan.time_limit_s == math.inf else None
        try:
            yield
        finally:
            if timer is not None:
                timer.cancel()
            if is_shown:
                problems.resolve(self._backend, "job_overdue", plan.name.encode())
