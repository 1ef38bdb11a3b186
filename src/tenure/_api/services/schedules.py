"""Schedules: every process that declares one has a thread for it, and one of these threads starts each run.

A key holds the record of the last run. A thread takes the schedule's lock, changes the record to "running" by
compare-and-set, calls the function, writes the result, and releases the lock. The compare-and-set makes a run start
once. The lock shows that its process is alive: a new holder that finds "running" knows that the run was interrupted.

The group's date decides what is due. A process with a wrong clock could otherwise record a run in the future, and so
block all runs until then.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import logging
import threading
import time
from concurrent import futures
from dataclasses import asdict, dataclass, replace
from datetime import datetime, timedelta, tzinfo  # noqa: TC003 - `LastRun` resolves its annotations
from functools import partial, update_wrapper
from typing import TYPE_CHECKING, Any, Generic, Literal, ParamSpec, TypeVar

from tenure._api import commands
from tenure._api.services.timetables import date_of, latest_due, timetable_of, zone_of
from tenure._compat.pickles import pickled_as_part_of
from tenure._process.forks import in_uwsgi_workers, is_uwsgi_master, this_process
from tenure.errors import Closed, InvalidArgument, OutcomeUnknown, TenureError, Timeout

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from tenure._api.locks import Lock
    from tenure._api.services.store_calls import StoreCalls

__all__ = ["LastRun", "Plan", "Run", "Schedule", "Scheduler"]

logger = logging.getLogger("tenure.schedules")

P = ParamSpec("P")
R = TypeVar("R")

MAX_ATTEMPTS = 5  # a run that kills its process must not go on killing all the others
MAX_NAME_BYTES = 200
MAX_ERROR_LENGTH = 1000
LATE_MS = 60_000  # after which a run counts as missed
CORRECTION_MS = 3 * 3_600_000  # as in cron: a date that goes back further was wrong, and is not waited for
MAX_DATE_MS = 253_000_000_000_000  # shortly before the year 10000, where `datetime` ends
RETRY_S = 0.5  # after an error, and while another process has the lock
MAX_SLEEP_S = 20.0  # a sleep notices neither a suspend nor a correction of the date
INTERRUPTED = "its process ended or lost contact with the group"


@dataclass(frozen=True, slots=True)
class Run:
    """What a scheduled function receives if it takes an argument.

    Attributes:
        due: when the run was due. All attempts of a run have the same.
        attempt: 1, or more if earlier attempts were interrupted.
        token: the fencing token, higher than that of every earlier run and attempt.
        lost: set once another process may start this run again, because this one has lost contact with the group.
        stopping: set once this process wants to end the schedule and waits for the function to return.
    """

    due: datetime
    attempt: int
    token: int
    lost: threading.Event
    stopping: threading.Event


@pickled_as_part_of("tenure.coordinator")
@dataclass(frozen=True, slots=True)
class LastRun:
    """What the group remembers of a schedule's latest run; see `Run`. A failed run has the reason in `error`."""

    due: datetime
    state: Literal["running", "done", "failed"]
    attempt: int
    token: int
    error: str | None


@dataclass(frozen=True, slots=True)
class Record:
    """The value of a schedule's key. In the state "new", `due_ms` is when the schedule was first declared."""

    due_ms: int
    state: Literal["new", "running", "done", "failed"]
    attempt: int = 0
    token: int = 0
    error: str | None = None

    def encode(self) -> bytes:
        """The record as JSON, which operators can read."""
        return json.dumps(asdict(self)).encode()

    @staticmethod
    def decode(key: bytes, value: bytes) -> Record:
        """The record in `value`. Unknown fields are ignored, so that a later release can add some."""
        try:
            got = json.loads(value)
            record = Record(int(got["due_ms"]), got["state"], int(got["attempt"]), int(got["token"]), got["error"])
        except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
            record = None
        if record is None or not 0 <= record.due_ms < MAX_DATE_MS:
            raise InvalidArgument(f"the key {key!r} does not hold the record of a schedule: delete it")
        return record


class Plan:
    """The checked arguments of `store.every`."""

    def __init__(
        self, every: str | timedelta, name: object, tz: str | tzinfo, *, catch_up: bool, retry: bool, ttl: float
    ) -> None:
        if not isinstance(name, str) or not 0 < len(commands.key_bytes(name)) <= MAX_NAME_BYTES:
            raise InvalidArgument(f"name: expected text of 1 to {MAX_NAME_BYTES} bytes", field="name")
        commands.duration_ms("ttl", ttl)
        self.name = name
        self.key = b"tenure:schedule:" + name.encode()
        self.zone = zone_of(tz)
        self.timetable = timetable_of(every, self.zone)
        self.catch_up = catch_up
        self.attempts = MAX_ATTEMPTS if retry else 1
        self.ttl = ttl

    def due(self, after_ms: int, now_ms: int) -> int | None:
        """The instant of the run to start now, if there is one after `after_ms`."""
        due = latest_due(self.timetable, after_ms, now_ms)
        if due is None or self.catch_up:
            return due
        return due if now_ms - due <= min(LATE_MS, (self.timetable(due) - due) // 2) else None

    def has_instant(self, instant_ms: int) -> bool:
        """Whether a run is due at that instant. If the last run was not, the timetable has been changed since."""
        return self.timetable(instant_ms - 1) == instant_ms


class Schedule(Generic[P, R]):
    """A function that `store.every` has decorated. Calling it calls the function directly, without a record."""

    def __init__(
        self, scheduler: Callable[[], Scheduler], plan: Plan, function: Callable[P, R], *, on_loop: bool
    ) -> None:
        self._scheduler = scheduler
        self._plan = plan
        self._on_loop = on_loop
        self._function = function
        update_wrapper(self, function, updated=())

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Call the function here and now."""
        return self._function(*args, **kwargs)

    def start(self) -> None:
        """Take part in the schedule again after `stop`, or in a forked child."""
        loop = running_loop() if self._on_loop else None
        if self._on_loop and loop is None:
            raise InvalidArgument("store.aio.every needs a running event loop: outside of one, use store.every")
        scheduler = self._scheduler()
        if loop is None and is_uwsgi_master():
            scheduler.postpone(self._plan, self._function)
            in_uwsgi_workers(partial(self._start_in_worker, scheduler))
        else:
            scheduler.start(self._plan, self._function, loop)

    def _start_in_worker(self, of_master: Scheduler) -> None:
        if of_master.take_postponed(self._plan):
            try:
                self.start()
            except (TenureError, RuntimeError):  # the caller may be any other call of the worker
                logger.exception("schedule %r cannot start in this worker", self._plan.name)

    def stop(self) -> None:
        """Start no more runs in this process. A run that is under way continues."""
        self._scheduler().stop(self._plan)

    def last_run(self) -> LastRun | None:
        """Read the latest run of any process from the store. Returns None before the first."""
        value = self._scheduler().store.get(self._plan.key)
        record = None if value is None else Record.decode(self._plan.key, value)
        if record is None or record.state == "new":
            return None
        due = date_of(record.due_ms, self._plan.zone)
        return LastRun(due, record.state, record.attempt, record.token, record.error)


class Scheduler:
    """The schedules of one store in one process. Any thread."""

    def __init__(self, store: StoreCalls) -> None:
        self.store = store
        self._lock = threading.Lock()
        self._runners: list[Runner] = []
        self._postponed: dict[str, Plan] = {}  # by uWSGI's master, for its workers

    def postpone(self, plan: Plan, function: Callable[..., Any]) -> None:
        """Check a schedule as `start` does, and note it instead of starting its thread."""
        self.store._groups.check()
        takes_run(function)
        if self._postponed.setdefault(plan.name, plan) is not plan:
            raise name_is_taken(plan)

    def take_postponed(self, plan: Plan) -> bool:
        """Forget a postponed schedule. Returns whether there was one. It takes no lock, so a child may call it."""
        return self._postponed.get(plan.name) is plan and self._postponed.pop(plan.name, None) is plan

    def start(self, plan: Plan, function: Callable[..., Any], loop: asyncio.AbstractEventLoop | None) -> None:
        """Start the thread of a schedule, unless it is running."""
        self.store._groups.check()
        with self._lock:
            self._runners = [one for one in self._runners if one.thread.is_alive()]
            for one in self._runners:
                if one.plan.name == plan.name and one.is_wanted():
                    if one.plan is plan:
                        return
                    raise name_is_taken(plan)
            runner = Runner(self.store, plan, function, loop)
            runner.thread.start()
            self._runners.append(runner)

    def stop(self, plan: Plan) -> None:
        """Tell the thread of a schedule to end."""
        self.take_postponed(plan)
        for one in self._runners:
            if one.plan is plan:
                one.stopping.set()

    def close(self, timeout_s: float) -> None:
        """End all schedules. Waits for runs under way, since other processes would otherwise repeat them."""
        deadline = commands.deadline_of(min(timeout_s, threading.TIMEOUT_MAX / 2))
        self._postponed.clear()
        with self._lock:
            runners, self._runners = self._runners, []
        for one in runners:
            one.stopping.set()
        for one in runners:
            if one.is_worth_joining():
                one.thread.join(commands.left_of(deadline))


class Runner:
    """The thread of one schedule in one process."""

    def __init__(
        self, store: StoreCalls, plan: Plan, function: Callable[..., Any], loop: asyncio.AbstractEventLoop | None
    ) -> None:
        self.plan = plan
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._follow, name=f"tenure-schedule-{plan.name}", daemon=True)
        self._store = store
        self._function = function
        self._takes_run = takes_run(function)
        self._loop = loop
        self._here = this_process().here
        self._is_competing = False
        self._joined_ms: int | None = None  # the group's date when this thread first read it

    def is_wanted(self) -> bool:
        """Whether it may start more runs."""
        if not self._here[0]:  # under gevent, a thread survives a fork
            return False
        return not self.stopping.is_set() and not (self._loop is not None and self._loop.is_closed())

    def is_worth_joining(self) -> bool:
        """Whether it may have the lock, and can finish while the calling thread waits."""
        if self._loop is not None and self._loop is running_loop():
            return False
        return self._is_competing and self.thread is not threading.current_thread()

    def _follow(self) -> None:
        failing = False
        while self.is_wanted():
            try:
                pause_s, failing = self._step(), False
            except Closed:
                return
            except Exception as error:  # such as a lack of threads, which must not end the schedule
                if not failing and self.is_wanted():
                    unexpected = not isinstance(error, TenureError)
                    logger.warning("schedule %r has to wait: %s", self.plan.name, error, exc_info=unexpected)
                pause_s, failing = RETRY_S, True
            self.stopping.wait(min(pause_s, MAX_SLEEP_S))

    def _step(self) -> float:
        """Do what is due. Returns the seconds until the next step."""
        plan = self.plan
        value = self._store.get(plan.key)
        now_ms = self._store._groups.only("every").date_ms()  # after the read, whose fence has updated this member
        self._joined_ms = min(self._joined_ms or now_ms, now_ms)
        if value is None:
            self._store.compare_and_set(plan.key, None, Record(now_ms, "new").encode())
            return 0.0
        last = Record.decode(plan.key, value)
        if last.state == "running":
            return self._compete(value, replace(last, attempt=last.attempt + 1))
        if last.due_ms > now_ms + CORRECTION_MS:
            self._begin_again(value, last, now_ms)
            return RETRY_S
        after_ms = last.due_ms
        if last.state != "new" and not plan.has_instant(after_ms):
            after_ms = max(after_ms, self._joined_ms)  # moving "03:00" to "04:00" at noon must not repeat today's run
        if (due_ms := plan.due(after_ms, now_ms)) is not None:
            return self._compete(value, Record(due_ms, "running", attempt=1))
        return (plan.timetable(max(after_ms, now_ms)) - now_ms) / 1000

    def _begin_again(self, seen: bytes, last: Record, now_ms: int) -> None:
        """Drop a record from the future, which would block all runs until then."""
        if self._replace(seen, Record(now_ms, "new")):
            logger.warning(
                "schedule %r begins again: its record is of %s, but the group's date is now %s",
                self.plan.name,
                date_of(last.due_ms, self.plan.zone),
                date_of(now_ms, self.plan.zone),
            )

    def _compete(self, seen: bytes, wanted: Record) -> float:
        """Start the attempt `wanted` if the lock is free and the record still equals `seen`."""
        if self._loop is not None and not self._loop.is_running():
            return RETRY_S  # leave the run to a process that can make it
        self._is_competing = True
        try:
            with self._store.lock(self.plan.key, ttl=self.plan.ttl, timeout=0) as lock:
                if wanted.attempt > self.plan.attempts:
                    self._give_up(seen, wanted)
                elif self.is_wanted():
                    self._attempt(seen, replace(wanted, token=lock.token), lock)
        except Timeout:  # another process has the lock
            return RETRY_S
        finally:
            self._is_competing = False
        return 0.0

    def _give_up(self, seen: bytes, wanted: Record) -> None:
        if self._replace(seen, replace(wanted, state="failed", attempt=wanted.attempt - 1, error=INTERRUPTED)):
            due = date_of(wanted.due_ms, self.plan.zone)
            logger.error("schedule %r: the run of %s failed: %s", self.plan.name, due, INTERRUPTED)

    def _attempt(self, seen: bytes, record: Record, lock: Lock) -> None:
        if not self._replace(seen, record) or lock.lost.is_set():
            return
        run = Run(date_of(record.due_ms, self.plan.zone), record.attempt, record.token, lock.lost, self.stopping)
        if run.attempt > 1:
            logger.warning("schedule %r: starting the run of %s again: %s", self.plan.name, run.due, INTERRUPTED)
        try:
            if not self._call(run):
                self.stopping.wait(RETRY_S)  # the loop is probably closing, and must not get the next attempt
                return  # the record stays "running", as if the process had died
            result = replace(record, state="done")
        except BaseException as error:  # `sys.exit()` in a job must not end the schedule
            if not self._here[0]:
                raise  # ... but it does end a child that the job has forked
            logger.exception("schedule %r: the run of %s failed", self.plan.name, run.due)
            result = replace(record, state="failed", error=f"{type(error).__name__}: {error}"[:MAX_ERROR_LENGTH])
        self._replace(record.encode(), result)

    def _call(self, run: Run) -> bool:
        """Call the function. Returns False if its event loop has cancelled it or was closed."""
        result = self._function(run) if self._takes_run else self._function()
        if not inspect.isawaitable(result):
            return True
        coroutine = result if inspect.iscoroutine(result) else awaited(result)
        if self._loop is None:
            asyncio.run(coroutine)
            return True
        try:
            task = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        except RuntimeError:  # the loop is closed
            coroutine.close()
            return False
        while not task.done() and not self._loop.is_closed():
            futures.wait([task], RETRY_S)
        if not task.done() or task.cancelled():
            return False
        task.result()
        return True

    def _replace(self, expected: bytes, record: Record) -> bool:
        """A compare-and-set that retries until its outcome is known: a guess would lose a run or repeat one."""
        key, value, unknown = self.plan.key, record.encode(), False
        while True:
            try:
                return self._store.compare_and_set(key, expected, value) or (unknown and self._store.get(key) == value)
            except OutcomeUnknown:
                unknown = True
            except TenureError as error:
                if not error.retryable:
                    raise
            time.sleep(RETRY_S)


def name_is_taken(plan: Plan) -> InvalidArgument:
    """The error for a second schedule of one name."""
    return InvalidArgument(
        f"name: this process already has a schedule {plan.name!r}: stop it, or choose another name", field="name"
    )


async def awaited(awaitable: Awaitable[object]) -> None:
    """Any awaitable as a coroutine."""
    await awaitable


def running_loop() -> asyncio.AbstractEventLoop | None:
    """The event loop of the calling thread."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def takes_run(function: Callable[..., Any]) -> bool:
    """Whether `function` requires an argument. Refuses one that cannot be called with none or one."""
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidArgument("function: calling a generator function runs none of its code", field="function")
    for arguments in ((), (None,)):
        with contextlib.suppress(TypeError, ValueError):
            inspect.signature(function).bind(*arguments)
            return bool(arguments)
    raise InvalidArgument("function: a scheduled function takes no argument, or one for the `Run`", field="function")
