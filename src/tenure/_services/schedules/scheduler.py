"""`Schedule`, which wraps a scheduled function, and `Scheduler`, which manages a store's runners in one process.

A `Runner` is the task that starts the runs of one schedule. A process *takes part* in a schedule if it may start runs.
A *worker* is a process that a server such as gunicorn has forked from its main process. A schedule's *timetable* says
when its runs are due, and its *record* is a key in the store that describes the latest run.
"""

import asyncio
import contextlib
import inspect
import time
from dataclasses import dataclass
from datetime import datetime
from functools import partial, update_wrapper
from typing import Any, Literal
from weakref import WeakSet
lazy from collections.abc import Callable

from tenure._api import commands, problems, reads, tracing
from tenure._api.pickles import pickled_as_part_of
from tenure._api.snapshots import span
from tenure._api.waits import BLOCKING, run_blocking
from tenure._process import exit_hooks
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.greenlets import note_hub
from tenure._process.lifespans import lifespans
from tenure._process.server_detection import (
    has_threads,
    importing_frame,
    is_fork_server,
    is_from_fork_server,
    is_main_process,
    is_spawning,
)
from tenure._process.stacks import main_stack
from tenure._process.supervision import report_to_parent, supervisor
from tenure._services.schedules.jobs import Run, adapt_job_function, logger
from tenure._services.schedules.participation import call_wrapped, may_run_schedules
from tenure._services.schedules.records import RECORD_PREFIX, REQUEST_PREFIX, Record, home_of
from tenure._services.schedules.runner import Runner
from tenure._services.schedules.timetables import date_of
from tenure.errors import InvalidArgument, TenureError
lazy from tenure._api.backend import Backend
lazy from tenure._api.groups import Groups
lazy from tenure._services.schedules.origins import Origin
lazy from tenure._services.schedules.plans import Plan

__all__ = ["LastRun", "Run", "Schedule", "Scheduler"]


REQUEST_POLL_S = 3.0  # how often to poll for `run_now` requests from other processes

started: WeakSet[Schedule[Any, Any]] = WeakSet()  # those that were started at some time, in any store
schedulers: PerProcess[WeakSet[Scheduler]] = PerProcess(WeakSet)


def runnable_schedule_names() -> list[str]:
    """Return the names of the schedules that this process may run, across all stores."""
    return (
        sorted({name for scheduler in schedulers.get().copy() for name in scheduler.started()})
        if may_run_schedules()
        else []
    )


def name_in_use(plan: Plan) -> InvalidArgument:
    text = f"name: this process already has a schedule named {plan.name!r}: stop it, or choose another name"
    return InvalidArgument(text, field="name")


def code_of(function: Callable[..., Any]) -> object:
    return getattr(inspect.unwrap(function), "__code__", None)


@pickled_as_part_of("tenure.coordinator")
@dataclass(frozen=True, slots=True)
class LastRun:
    """The stored status of a schedule's latest run, returned by `Schedule.last_run`.

    Attributes:
        due: when the run was due.
        state: "running", "done" or "failed".
        attempt: the attempt number, which is above 1 if earlier attempts were interrupted.
        token: the fencing token of the attempt.
        error: why the run failed, or None if it did not.
    """

    due: datetime
    state: Literal["running", "done", "failed"]
    attempt: int
    token: int
    error: str | None


class Schedule[**P, R]:
    """A function decorated with `store.every`. Calling it runs the function directly, without recording a run."""

    def __init__(
        self,
        scheduler: Callable[[], Scheduler],
        plan: Plan,
        function: Callable[P, R],
        *,
        on_loop: bool,
        origin: Origin | None = None,
    ) -> None:
        self._scheduler = scheduler
        self._plan = plan
        self._on_loop = on_loop
        self._function = function
        self._call = adapt_job_function(function)
        self._origin = origin
        update_wrapper(self, function, updated=())

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Call the function directly with `args` and `kwargs`, and return its result. No run is recorded.

        Args:
            *args: the function's positional arguments.
            **kwargs: the function's keyword arguments.
        """
        return self._function(*args, **kwargs)

    def start(self) -> None:
        """Allow this process to start runs. Use this after `take_part=False` or `stop`, or in a forked child.

        Raises:
            InvalidArgument: this process already runs another schedule with the same name, or the schedule was created
                by `store.aio.every` and no event loop is running.
        """
        loop = asyncio._get_running_loop() if self._on_loop else None
        if self._on_loop and loop is None:
            raise InvalidArgument("store.aio.every needs a running event loop: use store.every in synchronous code")
        scheduler, code = self._scheduler(), code_of(self._function)
        for other in [other for other in started.copy() if other._plan.name == self._plan.name]:
            if other._plan is self._plan or not other._scheduler().has_started(other._plan, scheduler.backend.location):
                continue
            if self._origin is not None and other._origin is not None and self._origin.repeats(other._origin):
                other.stop()
            elif code_of(other._function) != code:  # the same code may share the runs, as it does between processes
                raise name_in_use(self._plan)
        scheduler.start(self._plan, self._call, loop)
        started.add(self)

    def stop(self) -> None:
        """Stop starting runs in this process. A run in progress is allowed to finish."""
        self._scheduler().stop(self._plan)

    def run_now(self) -> None:
        """Request an extra run, without waiting for it. Any process that takes part in the schedule may start it.

        If a run is in progress, the extra run follows it. Multiple pending requests result in a single run. A run
        requested during uvicorn's lifespan startup does not wait for startup to finish.

        Raises:
            Timeout: the request was not accepted within the store's default timeout, and has no effect.
            OutcomeUnknown: no answer arrived, so the run may or may not take place.
        """
        scheduler = self._scheduler()
        request = commands.set(self._plan.request_key, b"%d" % (time.time() * 1000), None, None)
        commands.outcome(tracing.send(self._home(), request, None))
        scheduler.wake(self._plan.name, for_lifespan=lifespans().is_in_startup())

    def last_run(self) -> LastRun | None:
        """Return the most recent run in any process as a `LastRun`, or None if there has been none.

        Raises:
            Timeout: the store did not answer within its default timeout.
        """
        record = self._read_record(self._home())
        if record is None or record.state == "new":
            return None
        due = date_of(record.due_ms, self._plan.zone)
        return LastRun(due, record.state, record.attempt, record.token, record.error)

    def next_run(self) -> datetime:
        """Return when the next run is due, according to the group's clock.

        The result is in the past if a missed run is still pending.

        Raises:
            Timeout: the store did not answer within its default timeout.
        """
        plan, home = self._plan, self._home()
        record, now_ms = self._read_record(home), home.date_ms()
        after_ms = max(record.due_ms, record.since_ms) if record is not None and plan.matches(record) else now_ms
        return date_of(plan.due(after_ms, now_ms, (0, 0)) or plan.timetable(max(after_ms, now_ms)), plan.zone)

    def _home(self) -> Backend:
        groups = self._scheduler().groups
        return groups.sole_backend or run_blocking(
            home_of(BLOCKING, groups, self._plan.key.removeprefix(RECORD_PREFIX))
        )

    def _read_record(self, home: Backend) -> Record | None:
        value = reads.read(home, reads.READ_VALUE, [self._plan.key], None)
        return None if value is None else Record.decode(self._plan.key, value)


class Scheduler:
    """Starts and stops a store's runners in one process. Methods are thread-safe unless noted otherwise."""

    def __init__(self, groups: Groups, for_workers: dict[str, tuple[Plan, Callable[[Run], Any], float]]) -> None:
        """`for_workers` collects the schedules that forked workers should run too. Workers inherit this dictionary."""
        self.groups = groups
        self.backend = groups.backends[0]  # identifies the store
        self._for_workers = for_workers
        self._runners: dict[str, Runner] = {}
        self._stopped: set[Runner] = set()  # stopped runners that may still have a run in progress
        self._asking: asyncio.Task[None] | None = None

    def start(self, plan: Plan, call: Callable[[Run], Any], loop: asyncio.AbstractEventLoop | None) -> None:
        """Create the schedule's runner if necessary, and start it if this process may take part.

        Raises `InvalidArgument` if another schedule of this process has the same name.
        """
        self.groups.attach()
        call = partial(call_wrapped, call)
        if (present := self._runners.get(plan.name)) is not None and not present.is_wanted():
            self.stop(present.plan)
        runner = self._runners.setdefault(plan.name, Runner(self.groups, plan, call, loop, importing_frame()))
        if runner.plan is not plan:
            raise name_in_use(plan)
        runner.is_from_import = importing_frame() is not None or is_spawning(main_stack())
        # Forked workers may run this schedule even if this process does not.
        if loop is None:
            self._for_workers[plan.name] = (plan, call, runner.earliest_run_at)
        if may_run_schedules():
            try:
                self._enable_runner(runner)
            except RuntimeError:  # no thread can be started; the schedule must neither begin later nor keep its name
                self.stop(plan)
                raise

    def started(self) -> list[str]:
        """Return the names of the schedules that were started in this process and not stopped."""
        return list(self._runners)

    def has_started(self, plan: Plan, location: object) -> bool:
        """Whether this scheduler's store is at `location`, and `plan` was started in this process and not stopped."""
        runner = self._runners.get(plan.name)
        return runner is not None and runner.plan is plan and runner.is_wanted() and self.backend.location == location

    def _enable_runner(self, runner: Runner) -> None:
        if not has_threads():
            logger.error("schedule %r cannot run: start uWSGI with --enable-threads", runner.plan.name)
        elif not (is_main_process() or is_fork_server()):
            note_hub()
            exit_hooks.install_exit_hooks()
            supervisor()  # must be listening before this process starts any workers
            schedulers.get().add(self)
            report_to_parent(runnable_schedule_names)
            background().post(self._begin, runner)
            background().need(runner)

    def add_inherited(self) -> None:
        """In a new worker, create runners for the schedules of the main process. This makes no call to the store."""
        for name, (plan, call, earliest_run_at) in dict(self._for_workers).items():
            runner = Runner(self.groups, plan, call, None, None, earliest_run_at)
            runner.is_from_import = is_from_fork_server()
            self._runners.setdefault(name, runner)

    def start_inherited(self) -> None:
        """In a new worker, start the runners that `add_inherited` created, if this process may take part."""
        self.groups.attach()
        for runner in dict(self._runners).values() if may_run_schedules() else ():
            self._enable_runner(runner)

    def stop(self, plan: Plan) -> None:
        """Stop starting runs of a schedule."""
        if self._for_workers.get(plan.name, (None,))[0] is plan:
            self._for_workers.pop(plan.name, None)
        if (runner := self._runners.get(plan.name)) is not None and runner.plan is plan:
            runner.stop()
            self._stopped.difference_update([stopped for stopped in self._stopped.copy() if not stopped.is_busy()])
            self._stopped.add(runner)
            self._runners.pop(plan.name, None)

    def wake(self, name: str, *, for_lifespan: bool = False) -> None:
        """Wake the runner of the schedule `name`, so that it checks for a due or requested run now."""
        if (runner := self._runners.get(name)) is not None:
            background().post(runner.wake_for_lifespan if for_lifespan else runner.wake)

    def close(self, timeout_s: float) -> None:
        """Stop all schedules. Wait for runs in progress to finish, so that other processes do not repeat them."""
        since = now_s()
        self.stop_all()
        for runner in self._stopped.copy():
            runner.await_run(since, timeout_s)
            runner.warn_if_running()
            self._stopped.discard(runner)

    def stop_all(self) -> None:
        """Stop starting runs, and ask those in progress to return."""
        self._for_workers.clear()
        for runner in dict(self._runners).values():
            self.stop(runner.plan)

    def pause(self, timeout_s: float) -> None:
        """Ask the runs in progress to return, and wait for them. The schedules stay active."""
        since, runners = now_s(), [*dict(self._runners).values(), *self._stopped.copy()]
        for runner in runners:
            runner.pause()
        for runner in runners:
            runner.await_run(since, timeout_s)

    # ------------------------------------------------------------------------------------------- the background thread

    def _begin(self, runner: Runner) -> None:
        runner.begin()
        # If `poll_interval_s` is set, each runner already polls for its own `run_now` requests.
        if not self.backend.traits.poll_interval_s and (self._asking is None or self._asking.done()):
            self._asking = background().spawn(
                problems.supervise(self.backend, "polling for requests to run jobs", self._poll_run_requests)
            )

    async def _poll_run_requests(self) -> None:
        """Poll for `run_now` requests from other processes, and wake the runner of each requested schedule.

        This polls because a watch would wake the process on every write to the store.
        """
        await asyncio.sleep(REQUEST_POLL_S)
        while any(runner.is_wanted() for runner in dict(self._runners).values()):
            for home in dict.fromkeys(runner.home for runner in dict(self._runners).values()):
                with contextlib.suppress(TenureError):  # the runners already report outages
                    requests, _ = await reads.range_async(home, *span(REQUEST_PREFIX, None, None), REQUEST_POLL_S)
                    for key in requests:
                        self.wake(key.removeprefix(REQUEST_PREFIX).decode(errors="replace"))
            await asyncio.sleep(REQUEST_POLL_S)
