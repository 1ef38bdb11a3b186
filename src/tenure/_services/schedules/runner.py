"""`Runner`: the task that drives one schedule in one process. Across all processes, only one runner starts each run.

A *run* is one due execution, and an *attempt* is one try at it. The schedule's `Record` is a key in the store that
describes the latest run. A process *declares* a schedule by decorating a function with `store.every`.

The runner takes the schedule's lock and sets the `Record` to "running", provided that the record is unchanged. It then
calls the function as a `Job`, writes the result, and releases the lock. The conditional write ensures that a run starts
only once. The lock shows that the run's process is alive: a runner that gets the lock and finds "running" knows that
the run was interrupted.

Due times are checked against the Raft group's clock rather than the local one. Otherwise a process with a wrong clock
could record a run in the future, which would block all runs until then. The task runs on tenure's background thread.
"""

import asyncio
import contextlib
import logging
import math
import secrets
import threading
from dataclasses import replace
from functools import partial
from typing import Any
lazy from collections.abc import Callable
lazy from types import FrameType

from tenure._api import problems, reads
from tenure._api.codec import locks
from tenure._api.waits import ASYNCIO
from tenure._process import celery_pool, exit_hooks
from tenure._process.background import background
from tenure._process.clock import now_s
from tenure._process.forks import PerProcess
from tenure._process.greenlets import gevent_monkey
from tenure._process.lifespans import lifespans
from tenure._process.pools import is_parent_unknown, pool_schedules
from tenure._process.server_detection import is_main_process, is_still_running
from tenure._process.supervision import supervisor
from tenure._process.waiting import Flag, Notifier
from tenure._services.locks.acquisitions import Acquisition, LockOptions, Loss
from tenure._services.locks.blocks import Block, Entry
from tenure._services.locks.renewals import renewals
from tenure._services.locks.restores import GrantsPaused
from tenure._services.schedules.jobs import Job, Outcome, Run, logger
from tenure._services.schedules.records import RECORD_PREFIX, Record, home_of, read_record, replace_record
from tenure._services.schedules.reports import MissedRunReporter
from tenure._services.schedules.timetables import date_of
from tenure.errors import Closed, LockHeld, TenureError
lazy from tenure._api.groups import Groups
lazy from tenure._services.schedules.plans import Plan

# The delay between the first declaration and the first run, so that short-lived processes start no runs.
SETTLING_S = 2.0
IMPORT_WAIT_S = 60.0  # the maximum time to wait for the declaring module to finish importing
# Like cron, reset the schedule if the clock jumps back by more than this, instead of waiting for the clock to catch up.
MAX_CLOCK_ROLLBACK_MS = 3 * 3_600_000
RETRY_S = 0.5  # the retry interval after an error, or while another process holds the lock
# Wake up at least this often, since timers ignore system suspends and clock corrections.
MAX_SLEEP_S = 20.0
MAX_OVERDUE_CALLS = 3  # how many calls may still be running past their time limit; each ties up a thread
INTERRUPTED_ERROR = "its process ended or lost contact with the group"
LONG_JOB_HINT = "Run long jobs in a long-lived process, such as `tenure run-schedules`"
BLOCKED_HUB_S = 10.0  # report gevent's hub (its event loop) if it stays blocked for this long

first_declaration = PerProcess(now_s).get


def may_exit_soon() -> bool:
    """Whether new runs must be held back because the program or its server may be about to exit."""
    return exit_hooks.install_exit_hooks().is_pausing() or lifespans().is_stopping()


class Runner:
    """Starts the due runs of one schedule in this process.

    Any thread may create, stop and wait for a runner. All other methods run on the background thread.

    Attributes:
        home: the group that has the schedule's record, as far as the runner knows.
        idle: wakes the waiting threads when `is_busy` may have changed.
        earliest_run_at: the earliest time at which the runner may start a run.
        is_from_import: whether only an import has started the schedule. A pool's worker may leave it to its parent.
    """

    def __init__(
        self,
        groups: Groups,
        plan: Plan,
        call: Callable[[Run], Any],
        loop: asyncio.AbstractEventLoop | None,
        module: FrameType | None,
        earliest_run_at: float | None = None,
    ) -> None:
        """Create a runner that starts no runs until `module` has finished importing and `earliest_run_at` has passed.

        `module` is the stack frame of the module that declares the schedule. A worker forked by a server such as
        gunicorn passes its parent's `earliest_run_at`.
        """
        self.plan = plan
        self.idle = Notifier()
        self.is_from_import = False
        self._groups = groups
        self.home = self._reports_to = groups.owner_of(plan.key)
        self._call = call
        self._loop = loop
        self._module = module
        self._declared_at = now_s()
        self.earliest_run_at = first_declaration() + SETTLING_S if earliest_run_at is None else earliest_run_at
        self._is_for_celery_children = loop is None and not celery_pool.has_started()
        self._reports = MissedRunReporter(self._reports_to, plan)
        self._probe: asyncio.Task[None] | None = None
        self._admitted_at = math.inf  # when the runner was first allowed to start runs
        self._joined_ms: int | None = None  # when this process declared the schedule, by the group's clock
        self._clock_offset_ms = 0.0  # the group's clock minus `now_s`, as of the latest step
        self._has_announced = False  # whether the first step has checked the record
        self._has_published = False  # whether the record has had this runner's timetable
        self._lifespan_requests = 0  # pending `run_now` calls that were made during lifespan startup
        self._is_stopped = False
        self._is_competing = False
        self._job: Job | None = None
        self._overdue: set[asyncio.Task[Outcome]] = set()
        self._task: asyncio.Task[None] | None = None
        self._sleep: asyncio.Future[None] | None = None
        self._was_woken = False

    def is_wanted(self) -> bool:
        """Whether the runner may start more runs: it was not stopped, and its event loop, if any, is not closed."""
        return not self._is_stopped and not (self._loop is not None and self._loop.is_closed())

    def is_busy(self) -> bool:
        """Whether the runner is acquiring or holding the schedule's lock, for example during a run."""
        return self._is_competing

    def await_run(self, since: float, timeout_s: float) -> None:
        """Block until the current run ends, for at most `timeout_s` seconds after the run was asked to stop.

        The limit is measured from `since`, or from the call to `pause` if that came first. Returns immediately if the
        run needs the caller's thread or event loop.
        """
        if self._can_finish_while_caller_waits():
            since = since if (job := self._job) is None else min(since, job.paused_at)
            self.idle.wait_for(lambda: not self.is_busy(), since + timeout_s - now_s())

    def pause(self) -> None:
        """Ask the current run, if any, to return. Later runs can still start."""
        if (job := self._job) is not None:
            job.paused_at = now_s()
            job.run.stopping.set()

    def warn_if_running(self) -> None:
        """Log a warning if a run is still in progress when its store or process shuts down."""
        if (job := self._job) is not None and self._can_finish_while_caller_waits():
            text = "schedule %r: the run due at %s did not finish before its process or store shut down. %s"
            problems.log(logger, logging.WARNING, text, self.plan.name, job.run.due, LONG_JOB_HINT)

    def _can_finish_while_caller_waits(self) -> bool:
        if self._loop is not None and (self._loop is asyncio._get_running_loop() or not self._loop.is_running()):
            return False
        return (job := self._job) is None or job.thread != threading.get_ident()

    def stop(self) -> None:
        """Stop starting runs, and ask the current one to return."""
        self._is_stopped = True
        if (job := self._job) is not None:
            job.run.stopping.set()
        if self._task is not None:
            background().post(self.wake)

    # ------------------------------------------------------------------------------------------- the background thread

    def begin(self) -> None:
        """Start the runner's task. Later calls do nothing."""
        if self._task is None:
            self._task = background().spawn(self._take_part())

    def wake(self) -> None:
        """Wake the runner's task, so that it reads the schedule's record now."""
        self._was_woken = True
        if self._sleep is not None and not self._sleep.done():
            self._sleep.set_result(None)

    def wake_for_lifespan(self) -> None:
        """Wake the task for a run requested during ASGI lifespan startup. Such a run may begin before startup ends."""
        self._lifespan_requests += 1
        self.wake()

    def _identity(self) -> str:
        """Identify the schedule to a pool's workers. They open their stores with the same arguments as their parent."""
        first = self._groups.backends[0]
        return repr((first.data_scope, first.given_address, self.plan.name))

    async def _take_part(self) -> None:
        with pool_schedules().running(self._identity()):
            await problems.supervise(self._reports_to, "keeping a schedule", self._schedule_loop)

    async def _schedule_loop(self) -> None:
        is_blocked = False
        while self.is_wanted():
            self._was_woken = False
            try:
                pause_s = await self._step()
                if is_blocked:
                    problems.resolve(self._reports_to, "schedule_blocked", self.plan.name.encode())
                is_blocked = False
            except Closed:
                if self.home.is_closed():
                    self._is_stopped = True
                    return
                pause_s = RETRY_S  # a failed member is being reopened
            except Exception as error:  # noqa: BLE001 - the schedule must survive, say, running out of threads
                if not is_blocked and self.is_wanted():
                    self._report_blocked(error)
                pause_s, is_blocked = RETRY_S, True
            if pause_s > 0 and not self._was_woken and self.is_wanted():
                self._sleep = asyncio.get_running_loop().create_future()
                await asyncio.wait([self._sleep], timeout=min(pause_s, self.home.traits.poll_interval_s or MAX_SLEEP_S))
            else:
                await asyncio.sleep(0)
        problems.resolve(self._reports_to, "schedule_blocked", self.plan.name.encode())

    def _report_blocked(self, error: Exception) -> None:
        message = f"schedule {self.plan.name!r} is blocked: {error}"
        problems.log(logger, logging.WARNING, "%s", message, exc_info=None if isinstance(error, TenureError) else error)
        problems.report(self._reports_to, "schedule_blocked", self.plan.name.encode(), message, lasting=True)

    def _startup_wait_s(self) -> float:
        """Return the seconds to wait while this process is still starting up, or 0 once it may start runs.

        The process might be short-lived, so it starts no runs until the declaring module has been imported and
        `earliest_run_at` has passed.
        """
        now = now_s()
        if self._admitted_at == math.inf:
            if self._module is not None and (
                not is_still_running(self._module) or now > self._declared_at + IMPORT_WAIT_S
            ):
                self._module = None
            if self._module is not None or now < self.earliest_run_at:
                return max(self.earliest_run_at - now, RETRY_S / 5)
            self._admitted_at = now
        return 0.0

    async def _until_ready_s(self) -> float:
        """Return 0 if this process can start a run now, or else the number of seconds until it should check again."""
        if is_main_process():  # the program started gunicorn after declaring its schedules
            return MAX_SLEEP_S
        if self.is_from_import:
            is_undecided = is_parent_unknown() and now_s() < self._declared_at + IMPORT_WAIT_S
            if is_undecided or pool_schedules().is_left_to_parent(self._identity()):
                return RETRY_S  # keep checking, since the parent may stop the schedule
        # Call `is_awaiting_workers` before `is_claimed_by_worker`: a single report from a worker can change both
        # results.
        is_early = supervisor().is_awaiting_workers()
        if supervisor().is_claimed_by_worker(self.plan.name):
            return RETRY_S  # keep checking, since this process may outlive its workers
        if is_early or (lifespans().is_starting() and not await self._has_lifespan_request()):
            self._admitted_at = now_s()  # so that this wait does not count as lateness
            return RETRY_S / 2
        if may_exit_soon() or (self._loop is not None and not self._loop.is_running()):
            return RETRY_S
        if self._is_for_celery_children and celery_pool.may_be_prefork_parent():
            return MAX_SLEEP_S if celery_pool.has_started() else RETRY_S
        if gevent_monkey() is not None:
            await self._await_hub()
        return 0.0

    async def _has_lifespan_request(self) -> bool:
        """Whether a `run_now` request made during ASGI lifespan startup is still pending."""
        requests = self._lifespan_requests
        if requests and not await self._has_run_request():
            self._lifespan_requests -= requests  # not reset to 0, since more requests may arrive during the `await`
        return self._lifespan_requests > 0

    async def _has_run_request(self) -> bool:
        return await reads.read_async(self.home, reads.READ_TTL_MS, [self.plan.request_key], None) is not None

    async def _await_hub(self) -> None:
        """Wait until gevent's hub (its event loop) runs a greenlet, or raise after `BLOCKED_HUB_S` seconds.

        Under gevent, jobs run in greenlets. If the hub were blocked, this process would hold the schedule's lock
        without ever starting the run.
        """
        if self._probe is None:
            self._probe = background().create_task(background().hosted("tenure-probe", lambda: None))
        await asyncio.wait([self._probe], timeout=BLOCKED_HUB_S)
        if not self._probe.done():
            raise TenureError("gevent's hub is not running greenlets in this process: check for a blocking call")
        probe, self._probe = self._probe, None
        probe.result()

    async def _step(self) -> float:
        """Read the schedule's record, and start a run if one is due. Returns the seconds until the next step."""
        plan, waiting_s = self.plan, self._startup_wait_s()
        if waiting_s and self._has_announced:
            return waiting_s
        if self._has_announced and (waiting_s := await self._until_ready_s()):
            return waiting_s
        value, _ = await read_record(self.home, plan.key)
        now_ms = await self.home.date_ms_async()  # the read above has brought this member up to date
        self._clock_offset_ms = now_ms - now_s() * 1000
        joined_ms = min(self._joined_ms or math.inf, now_ms - int((now_s() - self._declared_at) * 1000))
        self._joined_ms = joined_ms = int(joined_ms)
        if value is None:
            if (home := await home_of(ASYNCIO, self._groups, plan.key.removeprefix(RECORD_PREFIX))) is not self.home:
                self.home = home
                return 0.0
            await self._replace(None, plan.record(Record(now_ms if self._has_announced else joined_ms, "new")))
            return 0.0
        last = Record.decode(plan.key, value)
        if max(last.due_ms, last.since_ms) > now_ms + MAX_CLOCK_ROLLBACK_MS and last.state != "running":
            await self._reset_future_record(value, last, now_ms)
            return RETRY_S
        # Publish our timetable only once. Otherwise two versions of an application with different timetables would keep
        # overwriting the record.
        self._has_published |= plan.matches(last)
        if not self._has_published and last.state != "running":
            written = await self._replace(value, plan.record(replace(last, since_ms=joined_ms)))
            self._has_published = written is not None
            return 0.0
        if not self._has_announced:
            self._has_announced = True
            return 0.0
        if last.state == "running":
            again = replace(last, attempt=last.attempt + 1)
            return await self._try_start_attempt(value, again, None, partial(self._log_retry, last))
        if plan.matches(last):
            return await self._start_if_due(value, last, now_ms)
        takeover_ms, since_ms = plan.takeover(last)
        if now_ms >= takeover_ms:
            return await self._start_if_due(value, replace(last, since_ms=max(since_ms, joined_ms)), now_ms)
        if await self._has_run_request():
            extra = last.following(max(now_ms, last.due_ms + 1))
            return await self._try_start_attempt(value, extra, plan.request_key, lambda: None)
        return (takeover_ms - now_ms) / 1000

    async def _start_if_due(self, seen: bytes, last: Record, now_ms: int) -> float:
        plan, after_ms = self.plan, max(last.due_ms, last.since_ms)
        admitted_ms = now_ms - int((now_s() - self._admitted_at) * 1000)
        due_ms = plan.due(after_ms, now_ms, (self._joined_ms or admitted_ms, admitted_ms))
        if due_ms is not None:
            self._reports.waiting(due_ms, now_ms - max(due_ms, admitted_ms))
        elif not plan.catch_up:
            self._reports.skipped(after_ms, plan.timetable(max(after_ms, now_ms)), now_ms)
        is_asked = await self._has_run_request()
        if due_ms is None and not is_asked:
            pause_s = (plan.timetable(max(after_ms, now_ms)) - now_ms) / 1000
            # If writes are expensive, add jitter. Most processes then find the run already started and do not compete.
            return pause_s + secrets.randbelow(1000) / 1000 * min(self.home.traits.write_pause_s / 2, pause_s / 10)
        wanted = last.following(max(now_ms, after_ms + 1) if due_ms is None else due_ms)
        # For a new schedule, runs that were due during this process's startup do not count as skipped.
        skips_from_ms = max(after_ms, admitted_ms) if last.state == "new" else after_ms
        on_start = partial(self._reports.skipped, skips_from_ms, wanted.due_ms, now_ms)
        return await self._try_start_attempt(
            seen, plan.record(wanted), plan.request_key if is_asked else None, on_start
        )

    async def _reset_future_record(self, seen: bytes, last: Record, now_ms: int) -> None:
        """Reset a record that is dated in the future. Otherwise no run could start before that date."""
        if await self._replace(seen, self.plan.record(Record(now_ms, "new"))):
            dates = (date_of(time_ms, self.plan.zone) for time_ms in (max(last.due_ms, last.since_ms), now_ms))
            text = "schedule %r was reset: its record is dated %s, but the group's time is now %s"
            problems.log(logger, logging.WARNING, text, self.plan.name, *dates)

    async def _try_start_attempt(
        self, seen: bytes, wanted: Record, request: bytes | None, on_start: Callable[[], None]
    ) -> float:
        """Start the attempt `wanted` if the lock is free and the stored record still equals `seen`.

        `request` is the key of a pending `run_now` request, which is deleted when the attempt starts.
        Returns the seconds until the next step.
        """
        if len(self._overdue) >= MAX_OVERDUE_CALLS:
            raise TenureError(
                f"{MAX_OVERDUE_CALLS} earlier runs exceeded their time limit and have not returned: fix the job, "
                "and restart this process"
            )
        keeper, acquisition = (
            renewals(),
            Acquisition(LockOptions(self.home, self.plan.key, self.plan.ttl), Block(Entry(), reenters=False)),
        )
        self._is_competing = True
        try:
            keeper.add(acquisition)
            await acquisition.acquire_async(now_s())
            keeper.keep(acquisition)
            try:
                if wanted.attempt - wanted.handed_back > self.plan.attempts:
                    await self._abandon_run(seen, wanted)
                    return 0.0
                return await self._attempt(
                    seen, replace(wanted, token=acquisition.token), request, acquisition, on_start
                )
            finally:
                acquisition.end()
                with contextlib.suppress(TenureError):  # on failure, `abandon` retries in the background
                    await self.home.send_async(acquisition.request(locks.RELEASE), acquisition.release_timeout_s)
                    acquisition.may_be_held = False
        except LockHeld, GrantsPaused:
            return RETRY_S
        finally:
            keeper.abandon(acquisition)
            self._is_competing = False
            self.idle.notify()

    async def _abandon_run(self, seen: bytes, wanted: Record) -> None:
        if await self._replace(seen, replace(wanted, attempt=wanted.attempt - 1).ended(INTERRUPTED_ERROR, 0, None)):
            due = date_of(wanted.due_ms, self.plan.zone)
            text = "schedule %r: the run due at %s failed: %s. %s"
            problems.log(logger, logging.ERROR, text, self.plan.name, due, INTERRUPTED_ERROR, LONG_JOB_HINT)

    def _log_retry(self, last: Record) -> None:
        if last.attempt > 0:  # 0 means that no thread could be started for the first attempt
            cause = "the previous attempt was asked to stop" if last.handed_back == last.attempt else INTERRUPTED_ERROR
            text = "schedule %r: retrying the run due at %s: %s"
            problems.log(logger, logging.WARNING, text, self.plan.name, date_of(last.due_ms, self.plan.zone), cause)

    async def _attempt(
        self, seen: bytes, record: Record, request: bytes | None, acquisition: Acquisition, on_start: Callable[[], None]
    ) -> float:
        plan = self.plan
        if not self.is_wanted() or may_exit_soon():
            return 0.0
        written = await replace_record(self.home, plan.key, seen, record, dropping=request)
        if written is None or acquisition.is_lost():
            return 0.0
        run = Run(
            date_of(record.due_ms, plan.zone),
            record.attempt,
            record.token,
            Loss(acquisition.options, acquisition),
            Flag(),
        )
        on_start()
        began = now_s()
        try:
            with self._reports.running(record.due_ms):
                outcome = await self._run(Job(plan.name, self._call, run, self._loop, plan.time_limit_s))
        except RuntimeError:  # no thread could be started, so this does not count as an attempt
            await self._replace(written, replace(record, attempt=record.attempt - 1))
            raise
        if outcome.state != "done":  # a thread or task that the function has started may still be working
            run.lost.set()
        if outcome.state == "handed back":
            await self._replace(written, replace(record, handed_back=record.handed_back + 1))
        if outcome.state in ("interrupted", "handed back"):
            # The job's event loop is probably closing, so give another process a chance to make the next attempt.
            return RETRY_S
        ended = now_s()
        date_ms = round(self._clock_offset_ms + ended * 1000)
        await self._replace(written, record.ended(outcome.error, date_ms, round((ended - began) * 1000)))
        return 0.0

    async def _run(self, job: Job) -> Outcome:
        timeout_s = self.plan.time_limit_s
        self._job = job
        try:
            if self._is_stopped or exit_hooks.install_exit_hooks().is_pausing():
                job.run.stopping.set()
            task = background().create_task(background().hosted(f"tenure-schedule-{self.plan.name}", job))
            await asyncio.wait([task], timeout=None if timeout_s == math.inf else timeout_s)
            return task.result() if task.done() and not job.has_timed_out else self._abandon_overdue_run(job, task)
        finally:
            self._job = None

    def _abandon_overdue_run(self, job: Job, task: asyncio.Task[Outcome]) -> Outcome:
        """Fail a run that has exceeded its time limit, and signal its function to stop.

        Python cannot kill a thread, so the schedule continues even though the function may still be running.
        """
        name, error = self.plan.name, f"it has exceeded its time limit of {self.plan.time_limit_s:g} s"
        job.run.stopping.set()
        job.run.lost.set()
        self._overdue.add(task)
        task.add_done_callback(self._overdue.discard)
        message = f"schedule {name!r}: the run due at {job.run.due} failed: {error}"
        problems.log(logger, logging.ERROR, "%s", message)
        problems.report(self._reports_to, "job_overdue", name.encode(), message, lasting=False)
        return Outcome("failed", error)

    async def _replace(self, expected: bytes | None, record: Record) -> bytes | None:
        return await replace_record(self.home, self.plan.key, expected, record)
