"""When a process starts, repeats or gives up a schedule's run. The store, the jobs and the time are simulated."""

import contextlib
import logging
import math
import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest

from tenure._api import problems
from tenure._api.codec import locks
from tenure._process.waiting import Notifier
from tenure._services.locks.restores import GrantsPaused
from tenure._services.schedules import runner as module
from tenure._services.schedules.jobs import Outcome
from tenure._services.schedules.plans import MAX_ATTEMPTS, Plan
from tenure._services.schedules.records import Record
from tenure._services.schedules.runner import BLOCKED_HUB_S, IMPORT_WAIT_S, INTERRUPTED_ERROR, MAX_SLEEP_S, Runner
from tenure.errors import Closed, LockHeld, Timeout

START_MS = 1_800_000_000_000  # the group's date when a test begins, and a multiple of every interval
KEY, REQUEST = b"tenure:schedule:job", b"tenure:schedule-request:job"
DONE = Outcome("done")


def plan_of(every=10, *, tz="UTC", catch_up=True, retry=True, time_limit=None):
    return Plan(every, "job", tz, catch_up=catch_up, retry=retry, ttl=10, time_limit=time_limit)


class Group:
    """Has the schedule's record, its lock and its requests. `hooks` run once, before the step that they name."""

    def __init__(self, clock):
        self.clock, self.values, self.holder, self.token, self.reads = clock, {}, None, 0, []
        self.hooks, self.closed, self.delay_s, self.data_scope, self.given_address = {}, False, 0, "scope", "address"
        self.traits = SimpleNamespace(poll_interval_s=0, write_pause_s=0)

    def is_closed(self):
        return self.closed

    async def step(self, name):
        await self.clock.wait(self.delay_s)
        self.hooks.pop(name, lambda: None)()

    async def date_ms_async(self):
        return START_MS + round(self.clock.elapsed_s * 1000)

    async def read_record(self, key):
        self.reads.append(self.clock.elapsed_s)
        await self.step("read")
        return self.values.get(key), 1

    async def read_async(self, kind, keys, timeout_s):
        return self.values.get(*keys)

    async def replace_record(self, key, expected, record, *, dropping=None):
        await self.step("write")
        if self.values.get(key) != expected:
            return None
        self.values.pop(dropping, None)
        self.values[key] = record.encode()
        return self.values[key]

    async def send_async(self, request, timeout_s):
        assert (request, timeout_s) == ((locks.RELEASE, self.holder), 1)
        await self.step("release")
        self.holder = None

    def fail(self, step, error):
        def hook():
            raise error

        self.hooks[step] = hook

    def put(self, due_s, state="done", every=10, since_s=None, **fields):
        since_ms = 0 if since_s is None else START_MS + since_s * 1000
        self.values[KEY] = plan_of(every).record(Record(START_MS + due_s * 1000, state, since_ms=since_ms, **fields))
        self.values[KEY] = self.values[KEY].encode()

    @property
    def record(self):
        return Record.decode(KEY, self.values[KEY])


class Lock:
    """Stands in for `Acquisition`, and is granted only if it is free."""

    release_timeout_s = 1

    def __init__(self, options, block):
        assert (options.name, options.ttl_ms) == (KEY, 10_000)
        self.options, self.group, self.token = options, options.backend, 0
        self.lost = self.has_ended = self.may_be_held = False

    async def acquire_async(self, deadline):
        assert deadline <= self.group.clock.now_s
        await self.group.step("lock")
        if self.group.holder is not None:
            raise LockHeld("held")
        self.group.holder, self.group.token, self.may_be_held = self, self.group.token + 1, True
        self.token = self.group.token

    def request(self, kind):
        return kind, self

    def is_lost(self):
        return self.lost

    def end(self):
        self.has_ended = True


class Site:
    """A store and the processes that declare its schedule.

    Attributes:
        runs: each attempt that has started, as (start, due time, attempt), in seconds since the test began.
        jobs: how long the next attempts take, and how they end.
        facts: what is true of the process, named like the functions that the runner asks.
        problems: the lasting problems that operators see now, and all others.
    """

    def __init__(self, clock, background, monkeypatch):
        self.clock, self.background, self.advance = clock, background, background.advance
        self.group = self.home = Group(clock)
        self.runs, self.given, self.jobs, self.facts, self.problems, self.logs = [], [], [], set(), set(), []
        self.locks, self.renewed, self.abandoned, self.identities, self.hub_s = set(), set(), [], [], 0
        background.hosted = self.host
        self._simulate_process(monkeypatch)
        self._simulate_store(monkeypatch)

    def _simulate_process(self, monkeypatch):
        def asking(*names):
            return SimpleNamespace(**{name: lambda *_, name=name: name in self.facts for name in names})

        @contextlib.contextmanager
        def running(identity):
            self.identities.append(identity)
            yield
            self.identities.remove(identity)

        class SimulatedNotifier(Notifier):
            def wait_for(notifier, condition, timeout_s):  # noqa: N805
                return self.background.run(lambda: notifier.wait_for_async(condition, timeout_s))

        pools = SimpleNamespace(
            running=running, is_left_to_parent=lambda name: name in self.identities and "is_left" in self.facts
        )
        supervisor = asking("is_awaiting_workers")
        supervisor.is_claimed_by_worker = lambda name: name == "job" and "is_claimed" in self.facts
        substitutes = vars(asking("is_main_process", "is_parent_unknown")) | {
            "is_still_running": lambda frame: frame == "frame" and "is_importing" in self.facts,
            "first_declaration": lambda: self.clock.now_s,
            "pool_schedules": lambda: pools,
            "supervisor": lambda: supervisor,
            "lifespans": lambda: asking("is_starting", "is_stopping"),
            "exit_hooks": SimpleNamespace(install_exit_hooks=lambda: asking("is_pausing")),
            "celery_pool": asking("has_started", "may_be_prefork_parent"),
            "gevent_monkey": lambda: "gevent" in self.facts or None,
            "secrets": SimpleNamespace(randbelow=lambda bound: bound // 2),
            "Notifier": SimulatedNotifier,
            "Job": lambda *arguments: Job(self, *arguments),
        }
        for name, substitute in substitutes.items():
            monkeypatch.setattr(module, name, substitute)

    def _simulate_store(self, monkeypatch):
        async def home_of(waits, groups, name):
            assert (waits, groups.backends, name) == (module.ASYNCIO, [self.group], b"job")
            return self.home

        def abandon(lock):
            self.locks.remove(lock)
            self.renewed.discard(lock)
            self.abandoned += [lock] * lock.may_be_held

        def report(group, kind, subject, message, *, lasting):
            assert (group, subject, "'job'" in message) == (self.group, b"job", True)
            self.problems.add(kind if lasting else f"{kind} once")

        def resolve(group, kind, subject):
            assert (group, subject) == (self.group, b"job")
            self.problems.discard(kind)

        def log(logger, level, text, *arguments, exc_info=None):
            self.logs.append((logger.name, logging.getLevelName(level), text % arguments, exc_info))

        renewals = SimpleNamespace(add=self.locks.add, keep=self.renewed.add, abandon=abandon)
        for owner, name, substitute in [
            (module, "home_of", home_of),
            (module, "read_record", Group.read_record),
            (module, "replace_record", Group.replace_record),
            (module, "reads", SimpleNamespace(read_async=Group.read_async, READ_TTL_MS=None)),
            (module, "Acquisition", Lock),
            (module, "Loss", lambda options, lock: options is lock.options and threading.Event()),
            (module, "renewals", lambda: renewals),
            (problems, "supervise", lambda group, purpose, work: work()),
            (problems, "report", report),
            (problems, "resolve", resolve),
            (problems, "log", log),
        ]:
            monkeypatch.setattr(owner, name, substitute)

    def declare(self, *arguments, loop=None, frame=None, earliest_run_at=None, **options):
        groups = SimpleNamespace(backends=[self.group], owner_of={KEY: self.group}.get)
        runner = Runner(groups, plan_of(*arguments, **options), print, loop, frame, earliest_run_at)
        runner.begin()
        runner.begin()
        return runner

    async def host(self, name, job):
        if not isinstance(job, Job):
            return await self.clock.wait(self.hub_s)
        seconds, outcome = self.jobs.pop(0) if self.jobs else (0, DONE)
        if isinstance(outcome, Exception):
            raise outcome
        assert job.run.token == self.home.record.token == self.home.token
        assert self.renewed == {self.home.holder}
        self.runs.append((self.clock.elapsed_s, job.run.due.timestamp() - START_MS / 1000, job.run.attempt))
        self.given.append(job)
        await self.clock.wait(seconds)
        return outcome

    def at(self, seconds, action, *arguments):
        self.background.call_later(seconds - self.clock.elapsed_s, action, *arguments)

    def starts(self):
        return [start for start, *_ in self.runs]

    def logged(self, text):
        """Return the level of each message that contains `text`."""
        return [level for name, level, message, _ in self.logs if text in message and name == "tenure.schedules"]


class Job:
    def __init__(self, site, name, call, run, loop, time_limit_s):
        assert (name, call) == ("job", print)
        self.run, self.loop, self.time_limit_s = run, loop, time_limit_s
        self.thread, self.has_timed_out, self.paused_at = -1, False, math.inf


class Loop:
    """The event loop on which `store.aio.every` runs its jobs."""

    def __init__(self, *, running=True):
        self.running, self.closed = running, False

    def is_running(self):
        return self.running

    def is_closed(self):
        return self.closed


@pytest.fixture
def site(clock, background, monkeypatch):
    return Site(clock, background, monkeypatch)


@pytest.mark.parametrize("processes", [1, 3])
def test_each_run_starts_once_when_it_is_due(site, processes):
    site.jobs = [(1.5, DONE)] * 3
    runners = [site.declare() for _ in range(processes)]
    site.advance(35)
    assert (site.runs, site.problems, site.logs) == ([(10, 10, 1), (20, 20, 1), (30, 30, 1)], set(), [])
    record = Record(START_MS + 30_000, "done", 1, site.given[-1].run.token, succeeded_ms=START_MS + 31_500)
    assert site.group.record == plan_of().record(replace(record, duration_ms=1500))
    assert not any(job.run.lost.is_set() or job.run.stopping.is_set() for job in site.given)
    assert (site.group.holder, site.locks, site.abandoned) == (None, set(), [])
    assert not any(runner.is_busy() for runner in runners)


@pytest.mark.parametrize(
    ("last_s", "catch_up", "runs", "is_reported"),
    [
        (None, True, [], False),
        (0, True, [], False),
        (-100, True, [(2, 0, 1)], False),
        (-300, True, [(2, 0, 1)], True),
        (-100, False, [(2, 0, 1)], False),  # it has become late only while the process was starting
    ],
)
def test_only_the_latest_missed_run_is_made_up_for(site, last_s, catch_up, runs, is_reported):
    if last_s is not None:
        site.group.put(last_s, every=100)
    site.declare(100, catch_up=catch_up)
    site.advance(99)
    assert (site.runs, site.problems) == (runs, {"runs_missed once"} if is_reported else set())


@pytest.mark.parametrize(("catch_up", "starts"), [(True, [10, 27, 30]), (False, [10, 30])])
def test_run_that_the_previous_one_has_delayed_starts_late_or_is_skipped(site, catch_up, starts):
    site.jobs = [(17, DONE)]
    site.declare(catch_up=catch_up)
    site.advance(26)
    assert site.problems == {"job_overdue"}
    site.advance(2)
    assert (site.problems, len(site.logged("skipped"))) == (set() if catch_up else {"runs_missed once"}, not catch_up)
    site.advance(7)
    assert site.starts() == starts


def test_new_schedule_counts_from_its_declaration_and_reports_no_runs_of_its_startup(site):
    site.facts, site.group.delay_s = {"is_importing"}, 0.5
    site.declare(frame="frame")
    site.advance(1.5)
    assert site.group.record.due_ms == START_MS
    site.group.delay_s = 0
    site.at(35, site.facts.clear)
    site.advance(38)
    assert ([run[1:] for run in site.runs], site.problems) == ([(30, 1)], set())


def test_deleted_record_is_created_again_without_repeating_a_run(site):
    site.declare()
    site.at(15, site.group.values.clear)
    site.advance(35)
    assert site.starts() == [10, 30]


def test_record_in_another_group_is_used_there(site):
    site.home = Group(site.clock)
    site.home.put(-10)
    runner = site.declare()
    site.advance(5)
    assert (site.runs, site.group.values, runner.home) == ([(2, 0, 1)], {}, site.home)


@pytest.mark.parametrize(("poll_s", "reads"), [(0, [22, 42]), (15, [17, 32, 47])])
def test_record_is_read_regularly_between_runs(site, poll_s, reads):
    site.group.traits.poll_interval_s = poll_s
    site.declare(100)
    site.advance(50)
    assert [at_s for at_s in site.group.reads if at_s > 2] == reads


@pytest.mark.parametrize(("write_pause_s", "start_s"), [(1, 10.25), (100, 10.4)])
def test_start_is_spread_out_if_writes_are_expensive(site, write_pause_s, start_s):
    site.group.traits.write_pause_s = write_pause_s
    site.declare()
    site.advance(11)
    assert site.starts() == [start_s]


@pytest.mark.parametrize(
    ("due_s", "since_s", "state", "is_reset"),
    [(10_800, None, "done", False), (10_801, None, "done", True), (0, 10_801, "done", True), (10_801, 0, "running", 0)],
)
def test_record_far_in_the_future_is_reset(site, due_s, since_s, state, is_reset):
    site.group.put(due_s, state, since_s=since_s, attempt=1)
    site.group.holder = "another process" if state == "running" else None
    site.declare()
    site.advance(15)
    assert (site.starts(), site.logged("was reset")) == ([10] * is_reset, ["WARNING"] * is_reset)


def test_reset_record_shows_no_last_run(site):
    site.group.put(20_000)
    site.declare()
    site.advance(1)
    assert site.group.record.state == "new"


def test_due_time_is_in_the_zone_of_the_schedule(site):
    site.declare("08:00:10", tz="Atlantic/Reykjavik")
    site.advance(11)
    assert str(site.given[0].run.due.tzinfo) == "Atlantic/Reykjavik"


# ----------------------------------------------------------------------------------------------------- other timetables


def test_new_times_apply_from_their_declaration(site):
    site.group.put(-100, every=100)
    site.declare()
    site.advance(15)
    assert (site.runs, site.group.record.since_ms, site.problems) == ([(10, 10, 1)], START_MS, set())


@pytest.mark.parametrize(("stays", "runs"), [(True, [(12, 12), (24, 24)]), (False, [(17, 10), (20, 20)])])
def test_process_with_old_times_runs_only_what_the_newer_one_misses(site, stays, runs):
    site.declare()
    site.advance(3)
    newer = site.declare(12)
    site.at(math.inf if stays else 6, newer.stop)
    site.advance(26)
    assert [run[:2] for run in site.runs] == runs


def test_times_are_not_changed_during_a_run(site):
    site.jobs = [(5, DONE)]
    older = site.declare()
    site.advance(11)
    site.declare(100)
    site.advance(3)
    assert plan_of().matches(site.group.record)
    older.stop()
    site.advance(2)
    assert (plan_of(100).matches(site.group.record), site.group.record.state, site.starts()) == (True, "done", [10])


def test_times_are_published_again_after_a_conflict(site):
    site.group.put(-100, every=100)
    site.group.hooks["write"] = lambda: site.group.put(0, every=100)
    site.declare()
    site.advance(1)
    assert plan_of().matches(site.group.record)


# ----------------------------------------------------------------------------------------------------------- extra runs


@pytest.mark.parametrize(
    ("at_s", "runs"), [(5, [(5, 5), (10, 10)]), (10, [(10, 10)]), (10.5, [(10, 10), (11, 11)])], ids=repr
)
def test_request_leads_to_one_extra_run_unless_one_is_due(site, at_s, runs):
    site.jobs = [(1, DONE)] * 2
    runner = site.declare()
    site.at(at_s - 0.001, site.group.values.update, {REQUEST: 0})
    site.at(at_s, runner.wake)
    site.advance(15)
    assert ([run[:2] for run in site.runs], REQUEST in site.group.values) == (runs, False)


@pytest.mark.parametrize("every", [10, 15], ids=["same times", "other times"])
def test_extra_run_is_dated_after_the_last_one_and_keeps_the_times(site, every):
    runner = site.declare()
    site.advance(3)
    site.group.put(5, every=every)
    site.group.values[REQUEST] = 0
    runner.wake()
    site.advance(1)
    assert (site.group.record.due_ms, plan_of(every).matches(site.group.record)) == (START_MS + 5001, True)
    assert (site.starts(), REQUEST in site.group.values) == ([3], False)


def test_request_that_arrives_as_a_run_starts_gets_a_run_of_its_own(site):
    site.declare()
    site.advance(9)
    site.group.hooks["lock"] = lambda: site.group.values.update({REQUEST: 0})
    site.advance(2)
    assert len(site.runs) == 2


def test_request_that_arrives_during_a_step_is_not_slept_through(site):
    runner = site.declare(100)
    site.advance(3)
    site.group.hooks["read"] = runner.wake
    runner.wake()
    site.advance(1)
    assert site.group.reads.count(3) == 2


def test_only_a_run_that_the_lifespan_asks_for_starts_before_it_has_finished(site):
    site.facts = {"is_starting"}
    runner = site.declare()
    for at_s, wake in [(3, runner.wake_for_lifespan), (4, runner.wake_for_lifespan), (5, runner.wake)]:
        site.at(at_s, site.group.values.update, {REQUEST: 0})
        site.at(at_s + 0.001, wake)
    site.advance(15)
    assert site.starts() == [3.001, 4.001]


# --------------------------------------------------------------------------------------------------- attempts and locks


@pytest.mark.parametrize(
    ("attempt", "handed_back", "retry", "is_repeated", "cause"),
    [
        (1, 0, True, True, INTERRUPTED_ERROR),
        (MAX_ATTEMPTS - 1, 0, True, True, INTERRUPTED_ERROR),
        (MAX_ATTEMPTS, 0, True, False, INTERRUPTED_ERROR),
        (MAX_ATTEMPTS, 1, True, True, INTERRUPTED_ERROR),
        (1, 0, False, False, INTERRUPTED_ERROR),
        (1, 1, False, True, "was asked to stop"),
    ],
)
def test_run_of_a_dead_process_is_repeated_once_its_lock_is_free(site, attempt, handed_back, retry, is_repeated, cause):
    site.group.put(0, "running", attempt=attempt, handed_back=handed_back)
    site.group.holder = "the dead process"
    site.at(4.9, setattr, site.group, "holder", None)
    site.declare(retry=retry)
    site.advance(9)
    record = site.group.record
    assert (site.runs, site.logged(cause)) == (([(5, 0, attempt + 1)], ["WARNING"]) if is_repeated else ([], ["ERROR"]))
    assert (record.state, record.attempt) == (("done", attempt + 1) if is_repeated else ("failed", attempt))
    assert (record.error, record.duration_ms) == ((None, 0) if is_repeated else (INTERRUPTED_ERROR, None))
    site.advance(2)
    assert site.runs[-1] == (10, 10, 1)


@pytest.mark.parametrize(
    ("outcome", "retry", "runs", "state"),
    [
        (Outcome("failed", "ValueError"), True, [(10, 10, 1)], "failed"),
        (Outcome("interrupted"), True, [(10, 10, 1), (10.5, 10, 2)], "done"),
        (Outcome("interrupted"), False, [(10, 10, 1)], "failed"),
        (Outcome("handed back"), False, [(10, 10, 1), (10.5, 10, 2)], "done"),
    ],
)
def test_how_an_attempt_ends_decides_whether_there_is_another(site, outcome, retry, runs, state):
    site.jobs = [(0, outcome)]
    site.declare(retry=retry)
    site.advance(15)
    assert (site.runs, site.group.record.state, site.given[0].run.lost.is_set()) == (runs, state, True)
    assert site.group.record.handed_back == (outcome.state == "handed back")
    assert outcome.error in (None, site.group.record.error)


def test_attempt_without_a_thread_does_not_count(site):
    site.jobs = [(0, error := RuntimeError("can't start new thread"))] * 3
    site.declare(retry=False)
    site.advance(11.2)
    assert site.problems == {"schedule_blocked"}
    site.advance(1)
    assert (site.runs, site.problems, [log[3] for log in site.logs]) == ([(11.5, 10, 1)], set(), [error])


@pytest.mark.parametrize("mishap", ["taken", "lost", "stopped", "exiting"])
def test_run_does_not_start_if_something_changes_after_the_decision(site, mishap):
    runner = site.declare()
    site.advance(9)
    step, site.group.hooks[step] = {
        "taken": ("lock", lambda: site.group.put(10)),
        "lost": ("write", lambda: setattr(site.group.holder, "lost", True)),
        "stopped": ("lock", runner.stop),
        "exiting": ("lock", lambda: site.facts.add("is_pausing")),
    }[mishap]
    site.advance(2)
    assert (site.runs, site.group.holder) == ([(10, 10, 2)] if mishap == "lost" else [], None)
    assert site.group.record.state == ("new" if mishap in ("stopped", "exiting") else "done")


def test_run_waits_quietly_while_locks_are_paused_and_is_reported_once_it_is_late(site):
    site.group.fail("lock", GrantsPaused("paused"))
    site.declare(100)
    site.at(100.1, setattr, site.group, "holder", "another process")
    site.advance(159.9)
    assert (site.problems, site.logs) == (set(), [])
    site.advance(1)
    assert site.logged("is 60 s late") == ["WARNING"]


def test_lock_that_cannot_be_released_is_left_to_the_renewals(site):
    site.group.fail("release", Timeout("no answer"))
    site.declare()
    site.advance(11)
    assert ([lock.has_ended for lock in site.abandoned], site.group.record.state, site.logs) == ([True], "done", [])


@pytest.mark.parametrize(("seconds", "is_cancelled"), [(5, False), (2, True)])
def test_run_fails_at_its_time_limit(site, seconds, is_cancelled):
    site.jobs = [(seconds, DONE)]
    site.declare(time_limit=3, loop=(loop := Loop()))
    site.at(11, lambda: setattr(site.given[0], "has_timed_out", is_cancelled))
    site.advance(13.1)
    (job,), record = site.given, site.group.record
    assert (job.loop, job.time_limit_s, job.run.lost.is_set(), job.run.stopping.is_set()) == (loop, 3, True, True)
    assert (record.state, "time limit of 3 s" in record.error) == ("failed", True)
    assert (site.problems, site.logged("time limit"), site.group.holder) == ({"job_overdue once"}, ["ERROR"], None)


def test_no_run_starts_while_three_calls_are_overdue(site):
    site.jobs = [(45, DONE)] * 3
    site.declare(time_limit=1)
    site.advance(54)
    assert (site.starts(), "schedule_blocked" in site.problems) == ([10, 20, 30], True)
    site.advance(2)
    assert (len(site.runs), "schedule_blocked" in site.problems) == (4, False)


# ------------------------------------------------------------------------------------------------ starting and stopping


@pytest.mark.parametrize(
    ("facts", "options", "start_s"),
    [
        (set(), {}, 2),
        (set(), {"earliest_run_at": 1000.5}, 0.5),
        ({"is_importing"}, {"frame": "frame"}, 5.1),
        ({"is_importing"}, {}, 2),
        ({"is_main_process"}, {}, 2 + MAX_SLEEP_S),
        ({"is_parent_unknown"}, {"is_from_import": True}, 5.5),
        ({"is_left"}, {"is_from_import": True}, 5.5),
        ({"is_parent_unknown", "is_left"}, {}, 2),
        ({"is_claimed"}, {}, 5.5),
        ({"is_awaiting_workers"}, {}, 5.25),
        ({"is_starting"}, {}, 5.25),
        ({"is_stopping"}, {}, 5.5),
        ({"is_pausing"}, {}, 5.5),
        ({"may_be_prefork_parent"}, {}, 5.5),
        ({"may_be_prefork_parent"}, {"loop": Loop()}, 2),
        ({"may_be_prefork_parent", "has_started"}, {}, 2),
        ({"gevent"}, {}, 2),
    ],
)
def test_first_run_waits_until_the_process_is_fit_for_it(site, facts, options, start_s):
    site.facts = set(facts)
    site.group.put(-100, every=100)
    runner = site.declare(100, **{name: value for name, value in options.items() if name != "is_from_import"})
    if "is_from_import" in options:
        runner.is_from_import = True
    site.at(5.05, site.facts.clear)
    site.advance(30)
    assert (site.starts(), site.logs) == ([start_s], [])


@pytest.mark.parametrize("fact", ["is_importing", "is_parent_unknown"])
def test_wait_for_an_import_or_a_parent_ends_after_a_minute(site, fact):
    site.facts = {fact}
    site.group.put(-100, every=100)
    site.declare(100, frame="frame").is_from_import = True
    site.advance(70)
    assert site.starts() == [pytest.approx(IMPORT_WAIT_S, abs=0.2)]


@pytest.mark.parametrize(("fact", "runs"), [("is_awaiting_workers", 1), ("is_claimed", 0)])
def test_only_the_startup_of_a_server_does_not_make_a_run_late(site, fact, runs):
    site.facts = {fact}
    site.declare(catch_up=False)
    site.at(18, site.facts.clear)
    site.advance(19)
    assert len(site.runs) == runs


def test_main_process_of_celery_leaves_the_runs_to_its_children(site):
    site.declare()
    site.facts = {"may_be_prefork_parent", "has_started"}
    site.at(3, site.facts.clear)
    site.advance(25)
    assert site.starts() == [2 + MAX_SLEEP_S]


def test_blocked_hub_of_gevent_is_reported_and_takes_no_lock(site):
    site.facts, site.hub_s = {"gevent"}, BLOCKED_HUB_S + 5
    site.declare()
    site.advance(3 + BLOCKED_HUB_S)
    assert (site.problems, site.group.token, site.logged("hub")) == ({"schedule_blocked"}, 0, ["WARNING"])
    site.hub_s = 1
    site.advance(10)
    assert (site.problems, site.starts()) == (set(), [17, 21])


def test_runs_need_their_event_loop(site):
    runner = site.declare(loop=(loop := Loop(running=False)))
    site.at(12.1, setattr, loop, "running", True)
    site.at(15, setattr, loop, "closed", True)
    site.advance(35)
    assert (site.starts(), runner.is_wanted(), site.identities) == ([12.5], False, [])


@pytest.mark.parametrize(
    ("error", "is_closed", "starts", "logs"),
    [(Timeout("no answer"), False, [10.5], 1), (Closed("closed"), False, [10.5], 0), (Closed("closed"), True, [], 0)],
)
def test_only_a_closed_store_ends_the_schedule(site, error, is_closed, starts, logs):
    runner = site.declare()
    site.advance(9)
    site.group.fail("read", error)
    site.group.closed = is_closed
    site.advance(6)
    assert (site.starts(), runner.is_wanted(), site.problems) == (starts, not is_closed, set())
    assert [log[1:4:2] for log in site.logs] == [("WARNING", None)] * logs


def test_stopped_schedule_ends_at_once_and_withdraws_its_problem(site):
    site.group.values[KEY] = b"damaged"
    runner = site.declare()
    site.advance(3.1)
    assert (site.problems, len(site.logs), site.identities) == (
        {"schedule_blocked"},
        1,
        ["('scope', 'address', 'job')"],
    )
    runner.stop()
    site.advance(0.1)
    assert (site.problems, site.identities) == (set(), [])


@pytest.mark.parametrize(("call", "starts"), [("stop", [10]), ("pause", [10, 20])])
def test_current_run_is_asked_to_return(site, call, starts):
    site.jobs = [(3, DONE)]
    runner = site.declare()
    site.at(11, getattr(runner, call))
    site.advance(25)
    assert (site.starts(), site.given[0].run.stopping.is_set(), site.group.record.state) == (starts, True, "done")


@pytest.mark.parametrize("reason", ["stop", "exit"])
def test_run_that_starts_during_a_shutdown_is_asked_to_return(site, reason):
    runner = site.declare()
    site.advance(9)
    site.group.hooks["write"] = runner.stop if reason == "stop" else lambda: site.facts.add("is_pausing")
    site.advance(2)
    assert site.given[0].run.stopping.is_set()


@pytest.mark.parametrize(
    ("case", "timeout_s", "ends_s", "warnings"),
    [
        ("thread", 10, 15, 0),
        ("thread", 2, 14, 1),
        ("paused", 2, 13, 1),
        ("other loop", 10, 15, 0),
        ("stopped loop", 10, 12, 0),
        ("own thread", 10, 12, 0),
    ],
)
def test_closing_waits_for_a_run_that_can_finish_meanwhile(site, case, timeout_s, ends_s, warnings):
    site.jobs, loop = [(5, DONE)], Loop()
    runner = site.declare(loop=loop if "loop" in case else None)
    site.at(11 if case == "paused" else math.inf, runner.pause)
    site.advance(12)
    loop.running = case != "stopped loop"
    if case == "own thread":
        site.given[0].thread = threading.get_ident()
    runner.await_run(site.clock.now_s, timeout_s)
    runner.warn_if_running()
    assert (site.clock.elapsed_s, site.logged("did not finish")) == (ends_s, ["WARNING"] * warnings)
