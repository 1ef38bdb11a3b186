"""The sandbox's scheduler. Jobs only run when a test triggers them, and finish before the triggering call returns."""

import asyncio
import contextlib
import inspect
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import Any
lazy from collections.abc import Awaitable, Callable

from tenure._api import commands
from tenure._api.groups import Groups
from tenure._process.server_detection import importing_frame
from tenure._process.waiting import Flag
from tenure._services.schedules.jobs import Run, logger
from tenure._services.schedules.records import Record
from tenure._services.schedules.scheduler import Scheduler
from tenure._services.schedules.timetables import date_of
from tenure.errors import InvalidArgument, Timeout
from tenure.machine import text_of
lazy from tenure._api.backend import Backend
lazy from tenure._services.schedules.plans import Plan

BLOCKED_LOOP_ERROR = "this call would block the event loop that the job needs: await `advance_async` or `run_job_async`"


@dataclass
class Declared:
    """A declared schedule. It outlives the test (`is_lasting`) if declared at import time or by a shared fixture."""

    plan: Plan
    call: Callable[[Run], Any]
    is_lasting: bool
    loop: asyncio.AbstractEventLoop | None = None
    takes_part: bool = False

    def is_active(self) -> bool:
        """Whether this schedule would be running outside the sandbox."""
        return self.takes_part and not (self.loop is not None and self.loop.is_closed())

    def needs_callers_loop(self) -> bool:
        """Whether the job runs on the calling thread's event loop, in which case blocking on the job would deadlock."""
        return self.loop is not None and self.loop is asyncio._get_running_loop()


class DrivenScheduler(Scheduler):
    """Runs schedules on demand.

    A new schedule replaces any earlier one with the same name, because each test may restart the application.
    """

    def __init__(self, backend: Backend) -> None:
        super().__init__(Groups((backend,)), {})
        self.declared: dict[str, Declared] = {}
        self.is_in_test = False
        self._token = 0

    def declare(self, plan: Plan, call: Callable[[Run], Any]) -> Declared:
        """Register a schedule under its name."""
        job = self.declared.get(plan.name)
        if job is None or job.plan is not plan:
            job = self.declared[plan.name] = Declared(plan, call, not self.is_in_test or importing_frame() is not None)
        return job

    def start(self, plan: Plan, call: Callable[[Run], Any], loop: asyncio.AbstractEventLoop | None) -> None:
        """See `Scheduler`."""
        job = self.declare(plan, call)
        job.loop, job.takes_part = loop, True

    def stop(self, plan: Plan) -> None:
        """See `Scheduler`."""
        if (job := self.declared.get(plan.name)) is not None and job.plan is plan:
            job.takes_part = False

    def end_test(self) -> None:
        """Stop the schedules that the test declared."""
        self.is_in_test = False
        for job in self.declared.values():
            job.takes_part &= job.is_lasting

    def wake(self, name: str, *, for_lifespan: bool = False) -> None:
        """Run a job in response to `run_now`. As in production, a failure is logged instead of raised."""
        job = self.declared[name]
        self.backend.send(commands.delete([job.plan.request_key]), None)

        def run() -> None:
            try:
                self.run(job, self.backend.date_ms())
            except Exception:  # noqa: BLE001 - it is logged
                logger.exception("schedule %r: the run failed", name)

        if job.needs_callers_loop():
            asyncio.get_running_loop().run_in_executor(None, run)
        else:
            run()

    def run(self, job: Declared, due_ms: int) -> Any:
        """Run a job once and record the run. Returns the function's result, or raises its exception."""
        if job.needs_callers_loop():
            raise InvalidArgument(BLOCKED_LOOP_ERROR)
        self._token += 1
        record = job.plan.record(Record(due_ms, "running", 1, self._token))
        self._write(job, record)
        try:
            result = job.call(Run(date_of(due_ms, job.plan.zone), 1, record.token, Flag(), Flag()))
            result = run_to_completion(result, job.loop) if inspect.isawaitable(result) else result
        except BaseException as error:
            with contextlib.suppress(Timeout):  # do not mask the job's own error
                self._write(job, replace(record, state="failed", error=f"{type(error).__name__}: {text_of(error)}"))
            raise
        self._write(job, replace(record, state="done"))
        return result

    def _write(self, job: Declared, record: Record) -> None:
        self.backend.send(commands.set(job.plan.key, record.encode(), None, None), None)


def run_to_completion(awaitable: Awaitable[Any], loop: asyncio.AbstractEventLoop | None) -> Any:
    """Run `awaitable` to completion on `loop`, or on a new loop if `loop` is None or closed."""

    async def awaited() -> Any:
        return await awaitable

    if loop is not None and loop.is_running():
        return asyncio.run_coroutine_threadsafe(awaited(), loop).result()
    with ThreadPoolExecutor(1) as pool:  # the caller may have a running loop
        return pool.submit(
            asyncio.run if loop is None or loop.is_closed() else loop.run_until_complete, awaited()
        ).result()
