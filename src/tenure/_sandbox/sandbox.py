"""`Sandbox`: an in-memory replacement for the application's store, with controls for tests."""

from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import Any
lazy from collections.abc import Iterator

from tenure._api import commands, reads
from tenure._api.codec import encode, locks
from tenure._api.databases import DATABASE_COUNT
from tenure._api.views import ReadView
from tenure._docstrings import complete_docstrings
from tenure._installation import has_compiled_core
from tenure._memory.backend import PlainBackend, PlainGroup
from tenure._process import clock
from tenure._process.forks import PerProcess
from tenure._process.shielding import in_thread
from tenure._sandbox.jobs import DrivenScheduler
from tenure._sandbox.overrides import SETTINGS_TIMEOUT_S, override
from tenure._sandbox.store import SandboxStore
from tenure._services.caching.ownership import forget_owners
from tenure._services.locks.renewals import renewals
from tenure._services.schedules.scheduler import Schedule
from tenure._services.settings.secrets import MARK_PREFIX
from tenure.config import as_seconds, refuse
lazy from tenure._memory.backend import GroupBackend
lazy from tenure._services.locks.acquisitions import Acquisition
lazy from tenure._services.settings.live import LiveSettings, State
lazy from tenure.config import Duration
lazy from tenure.store import Store

MAX_ADVANCE_S = 100 * 366 * 86_400


def new_backend() -> GroupBackend[Any]:
    """Create the sandbox's backend, using the compiled store if it is installed."""
    if not has_compiled_core():
        return PlainBackend(PerProcess(PlainGroup).get)
    from tenure._sandbox.native_store import CompiledBackend

    return CompiledBackend()


class Sandbox:
    """An in-memory store for tests, with control over its time, settings, jobs and outages.

    Get it from the fixture `tenure_sandbox`, or from `tenure.testing.sandbox()`.

    Attributes:
        store: the in-memory store that `tenure.open` and `tenure.connect` return in this process.
    """

    def __init__(self) -> None:
        self._backend = new_backend()
        self._scheduler = DrivenScheduler(self._backend)
        self._store = SandboxStore(self._backend, self._scheduler)
        self._saved_settings: dict[LiveSettings, State] = {}
        self.store: Store = self._store

    @property
    def now(self) -> datetime:
        """The store's current time. It follows the real clock, plus any time added with `advance`."""
        return datetime.fromtimestamp(clock.wall_ms() / 1000, UTC)

    def reset(self) -> None:
        """Delete all keys and locks, and undo any other changes a test made. Fixtures call this before each test."""
        backend = self._backend
        self._scheduler.end_test()
        backend.outages = clock.shift_ms = 0
        forget_owners()
        self._remember_settings()
        for acquisition in self._held_acquisitions():
            acquisition.lose(None)
            renewals().forget(acquisition)
        held = backend.query([b"TENURE.LOCKS"], None)
        if ttls_ms := [left_ms for name, _, left_ms in held if not name.startswith(MARK_PREFIX)]:
            backend.group().advance(max(ttls_ms) + 1)  # expire the locks without changing `now`
        for database in range(1, DATABASE_COUNT):
            if commands.outcome(backend.send(encode([b"DBSIZE"], database), None)):
                backend.send(encode([b"FLUSHDB"], database), None)
        keys = [key for key, _ in ReadView(reads.newest_state(backend, None)).items(b"", None)]
        if keys:  # a flush would end the application's watches, so delete the keys instead
            backend.send(commands.delete(keys), None)
        for feed, first in self._saved_settings.items():
            # A field without a default keeps its value when its key is deleted, so it must be reset explicitly.
            if feed.wait(SETTINGS_TIMEOUT_S) and feed.state.errors:
                feed.fall_back_to(first, SETTINGS_TIMEOUT_S)
        self._scheduler.is_in_test = True

    def _remember_settings(self) -> None:
        """Save each settings object's state before its first override or reset."""
        for feed in self._store._background.feeds():
            self._saved_settings.setdefault(feed, feed.state)

    def _end_test(self) -> None:
        """Stop the test's schedules and end its outages, so that shared fixtures can still use the store."""
        self._scheduler.end_test()
        self._backend.outages = 0

    def override(self, settings: object, /, **values: object) -> None:
        """Override fields of a settings object for the rest of the test, as in `override(flags, beta=True)`.

        Args:
            settings: an object returned by `store.settings`.
            **values: the new values, by field name.

        Raises:
            InvalidArgument: the model has no such field, or rejects the value. In that case, nothing is changed.
        """
        override(self.store, settings, values, self._remember_settings)

    def advance(self, by: Duration) -> None:
        """Move the store's clock forward. Keys expire, rate limits recover, and jobs run in order as they fall due.

        If a job raises an exception, the clock stops advancing at that job's due time and the exception propagates.
        Jobs do not run during a simulated outage. Held locks do not expire, since their holders would have renewed
        them.

        Args:
            by: seconds or a `timedelta`, from 0 to 100 years.

        Raises:
            InvalidArgument: `by` is out of range, or this call would block the event loop that a due job needs.
        """
        if not 0 <= (seconds := as_seconds("by", by)) <= MAX_ADVANCE_S:
            raise refuse("by", f"expected 0 seconds to 100 years, not {by!r}: the store's clock cannot move backwards")
        at_ms = clock.wall_ms()
        end_ms = at_ms + round(seconds * 1000)
        while at_ms < end_ms:
            active = [job for job in self._scheduler.declared.values() if job.is_active() and not self._backend.outages]
            due = [(job.plan.timetable(at_ms), job) for job in active]
            next_ms = min([end_ms, *(due_ms for due_ms, _ in due)])
            self._advance_clock(next_ms - at_ms)
            at_ms = next_ms
            for due_ms, job in due:
                if due_ms == at_ms:
                    self._scheduler.run(job, due_ms)

    async def advance_async(self, by: Duration) -> None:
        """Move the store's clock forward and run due jobs in order. Use this if jobs run on the test's event loop.

        See `Sandbox.advance`.
        """
        await in_thread(partial(self.advance, by))

    def _held_acquisitions(self) -> list[Acquisition]:
        return [
            acquisition
            for acquisition in dict(renewals().acquisitions)
            if acquisition.options.backend is self._backend and acquisition.valid_until
        ]

    def _advance_clock(self, by_ms: int) -> None:
        backend = self._backend
        for acquisition in () if backend.outages else self._held_acquisitions():
            renewal = locks.encode(
                locks.RENEW, acquisition.options.name, acquisition.holder, acquisition.options.ttl_ms + by_ms
            )
            if not locks.decode(backend.send(renewal, None)):
                acquisition.lose("it was revoked, or it expired during an outage")
        clock.shift_ms += by_ms
        backend.group().advance(by_ms)

    def run_job(self, job: str | Schedule[..., Any]) -> Any:
        """Run a scheduled job now and record the run. Returns the job's result, or raises its exception.

        `run_job` runs a synchronous job in the calling thread, so the job shares the test's database transaction.

        Args:
            job: the schedule's name, or the function decorated with `store.every`.

        Raises:
            InvalidArgument: no such schedule is declared, or this call would block the event loop that the job needs.
        """
        name = job._plan.name if isinstance(job, Schedule) else job
        if (schedule := self._scheduler.declared.get(name)) is None:
            declared = ", ".join(sorted(self._scheduler.declared)) or "none"
            raise refuse(
                "job",
                f"no schedule is named {name!r}: import the module that declares it. Declared schedules: {declared}",
            )
        return self._scheduler.run(schedule, clock.wall_ms())

    async def run_job_async(self, job: str | Schedule[..., Any]) -> Any:
        """Run a scheduled job now and return its result. Use this if the job runs on the test's event loop.

        See `Sandbox.run_job`.
        """
        return await in_thread(partial(self.run_job, job))

    @contextmanager
    def unavailable(self) -> Iterator[None]:
        """Simulate an outage for the duration of a `with` block.

        Store calls raise `Timeout` immediately and have no effect. Settings keep their values.
        """
        self._backend.outages += 1
        try:
            yield
        finally:
            self._backend.outages = max(0, self._backend.outages - 1)


complete_docstrings(Sandbox, Sandbox)
