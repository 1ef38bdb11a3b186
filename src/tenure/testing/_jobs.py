"""`DrivenScheduler`: the schedules of a sandbox. No run begins by itself, and each has ended when its cause returns."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from tenure._api import commands
from tenure._api.schedules.jobs import Run, logger
from tenure._api.schedules.records import Record
from tenure._api.schedules.scheduler import Scheduler
from tenure._api.schedules.timetables import date_of
from tenure._process.hosts import loading_module
from tenure._process.waiting import Flag
from tenure.errors import InvalidArgument, Timeout

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tenure._api.backend import Backend
    from tenure._api.schedules.plans import Plan

__all__ = ["Declared", "DrivenScheduler"]

OWN_LOOP = "the job needs this event loop, so waiting for it would hang: await `advance_async` or `run_job_async`"


@dataclass
class Declared:
    """One schedule. `is_lasting`: an import or a fixture of several tests has declared it."""

    plan: Plan
    call: Callable[[Run], Any]
    is_lasting: bool
    loop: asyncio.AbstractEventLoop | None = None
    takes_part: bool = False

    def is_active(self) -> bool:
        """Whether a process would start its runs."""
        return self.takes_part and not (self.loop is not None and self.loop.is_closed())

    def needs_callers_loop(self) -> bool:
        """Whether the calling thread must not wait for it."""
        return self.loop is not None and self.loop is asyncio._get_running_loop()


class DrivenScheduler(Scheduler):
    """A later declaration of a name replaces the earlier one, since each test may start the application again."""

    def __init__(self, backend: Backend) -> None:
        super().__init__(backend, {})
        self.declared: dict[str, Declared] = {}
        self.is_in_test = False
        self._token = 0

    def declare(self, plan: Plan, call: Callable[[Run], Any]) -> Declared:
        """Know a schedule by its name."""
        known = self.declared.get(plan.name)
        if known is None or known.plan is not plan:
            known = self.declared[plan.name] = Declared(plan, call, not self.is_in_test or loading_module() is not None)
        return known

    def start(self, plan: Plan, call: Callable[[Run], Any], loop: asyncio.AbstractEventLoop | None) -> None:
        """See `Scheduler`."""
        known = self.declare(plan, call)
        known.loop, known.takes_part = loop, True

    def stop(self, plan: Plan) -> None:
        """See `Scheduler`."""
        if (known := self.declared.get(plan.name)) is not None and known.plan is plan:
            known.takes_part = False

    def end_test(self) -> None:
        """Stop the schedules that the test has declared."""
        self.is_in_test = False
        for known in self.declared.values():
            known.takes_part &= known.is_lasting

    def wake(self, name: str, *, for_lifespan: bool = False) -> None:
        """Make the run that `run_now` has asked for. As in production, its failure does not reach the caller."""
        known = self.declared[name]
        self.backend.send(commands.delete([known.plan.request_key]), None)

        def run() -> None:
            try:
                self.run(known, self.backend.date_ms())
            except Exception:  # noqa: BLE001 - it is logged
                logger.exception("schedule %r: the run failed", name)

        if known.needs_callers_loop():
            asyncio.get_running_loop().run_in_executor(None, run)
        else:
            run()

    def run(self, known: Declared, due_ms: int) -> Any:
        """Make one run and record it. Returns the function's result, or raises its exception."""
        if known.needs_callers_loop():
            raise InvalidArgument(OWN_LOOP)
        self._token += 1
        record = known.plan.record(Record(due_ms, "running", 1, self._token))
        self._write(known, record)
        try:
            result = known.call(Run(date_of(due_ms, known.plan.zone), 1, record.token, Flag(), Flag()))
            result = finished(result, known.loop) if inspect.isawaitable(result) else result
        except BaseException as error:
            with contextlib.suppress(Timeout):  # the job's own error says more
                self._write(known, replace(record, state="failed", error=f"{type(error).__name__}: {error}"))
            raise
        self._write(known, replace(record, state="done"))
        return result

    def _write(self, known: Declared, record: Record) -> None:
        self.backend.send(commands.set(known.plan.key, record.encode(), None, None), None)


def finished(awaitable: Awaitable[Any], loop: asyncio.AbstractEventLoop | None) -> Any:
    """Await it on its own loop if that still exists, and otherwise on a new one."""

    async def awaited() -> Any:
        return await awaitable

    if loop is not None and loop.is_running():
        return asyncio.run_coroutine_threadsafe(awaited(), loop).result()
    with ThreadPoolExecutor(1) as pool:  # the caller may have a running loop
        return pool.submit(
            asyncio.run if loop is None or loop.is_closed() else loop.run_until_complete, awaited()
        ).result()
