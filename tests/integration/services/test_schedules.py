"""Schedules: each run starts once, unless its process dies."""

import asyncio
import collections
import contextlib
import itertools
import queue
import signal
import sys
import threading
import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from tests.harness.product_timeouts import ENDLESS_S
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api import problems
from tenure._process import background
from tenure._services.schedules import runner as schedule_runner
from tenure._services.schedules.jobs import adapt_job_function
from tenure._services.schedules.records import Record
from tenure.errors import InvalidArgument, OutcomeUnknown, StoreFull

from .programs import run_program

OFTEN = timedelta(seconds=0.1)
RARELY = timedelta(days=20_000)  # last due in 2024, and next in 2079
KEY = "tenure:schedule:job"
LONG_AGO = Record(0, "done", 1, 1).encode()


@pytest.fixture(autouse=True)
def settled(monkeypatch):
    monkeypatch.setattr(schedule_runner, "SETTLING_S", 0)


def done_at(date):
    return Record(int(date.timestamp() * 1000), "done", 1, 1).encode()


def collect(store, every, **options):
    runs = queue.Queue()
    return runs, store.every(every, name="job", **options)(runs.put)


def finished(schedule):
    return wait_until(lambda: (last := schedule.last_run()) and last.state != "running" and last, "the run ends")


def test_each_run_starts_once_among_several_processes(connect):
    runs = []
    stores = [connect() for _ in range(4)]
    for store in stores:
        store.every(OFTEN, name="job")(runs.append)
    for store in stores:
        wanted = len(runs) + 2
        wait_until(lambda wanted=wanted: len(runs) >= wanted, "the remaining processes go on")
        store.close()
    assert all(one.due < later.due and one.token < later.token for one, later in itertools.pairwise(runs))
    assert {run.attempt for run in runs} == {1}


@pytest.mark.long
def test_new_schedule_has_no_catch_up_run(store):
    runs, schedule = collect(store, RARELY)
    wait_until(lambda: KEY in store, "it is recorded")
    assert schedule.last_run() is None
    assert store.json[KEY]["due_ms"] / 1000 == pytest.approx(time.time(), abs=60)
    assert runs.empty()


def test_only_the_latest_missed_run_is_caught_up(store):
    noon = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(hours=12)
    store[KEY] = done_at(noon - timedelta(days=400))
    runs, schedule = collect(store, f"{noon:%H:%M}")
    run = runs.get(timeout=HANG_S)
    last = finished(schedule)
    assert (run.due, last.due, last.state, last.token) == (noon, noon, "done", run.token)
    assert runs.empty()


@pytest.mark.parametrize("is_old", [False, True])
def test_rescheduling_to_a_later_hour_does_not_rerun_the_job_that_day(connect, is_old):
    """Records from release 3757888 have no timetable. The new cron expression includes the last run's time."""
    store, now = connect(), datetime.now(UTC).replace(second=0, microsecond=0)
    ran, later = now - timedelta(hours=2), now - timedelta(hours=1)
    record = Record(int(ran.timestamp() * 1000), "done", 1, 1, None, None if is_old else f"{ran:%H:%M}", "UTC")
    store[KEY] = record.encode()
    runs, schedule = collect(store, f"{later:%H:%M}" if is_old else f"{now.minute} {ran.hour},{later.hour} * * *")
    wait_until(lambda: store.json[KEY]["since_ms"], "the new timetable is recorded")
    assert schedule.next_run() == (later if is_old else ran) + timedelta(days=1)
    schedule.run_now()  # a run that was wrongly caught up would arrive before this one
    assert runs.get(timeout=HANG_S).due >= now


@pytest.mark.long(keep=1)
@pytest.mark.parametrize(("old_hours", "new_hours"), [(2, 3), (3, 2)], ids=["later", "earlier"])
def test_process_with_other_times_runs_only_what_the_latest_declaration_misses(connect, old_hours, new_hours):
    def declared(hours):
        store, at = connect(), f"{began + timedelta(hours=hours):%H:%M}"
        date_ms = store._backend.date_ms_async

        async def shifted():
            steps[hours] += 1
            return await date_ms() + shift_ms

        store._backend.date_ms_async = shifted
        schedule = store.every(at, name="job")(lambda: runs.append(hours))
        wait_until(lambda: at in store.get(KEY, b"").decode(), "the times are recorded")
        return schedule

    def look_at(hours, *schedules):
        """Set the group's clock, and wait until each runner has acted on it."""
        nonlocal shift_ms
        shift_ms = round(hours * 3_600_000)
        for own_hours, schedule in schedules:
            wanted, runner = steps[own_hours] + 2, schedule._scheduler()._runners["job"]
            wait_until(lambda: background.background().post(runner.wake) or steps[own_hours] >= wanted)  # noqa: B023

    began, shift_ms, runs, steps = datetime.now(UTC), 0, [], collections.Counter()
    old, new = (old_hours, declared(old_hours)), (new_hours, declared(new_hours))
    for hours in (2, 3):
        look_at(hours, new, old)
    assert runs == [new_hours]
    new[1].stop()
    look_at(24 + 3.1, old)
    assert runs == [new_hours, old_hours]


@pytest.mark.long
def test_schedule_change_is_not_retroactive(connect):
    store = connect()
    store[KEY] = Record(1, "done", 1, 1).encode()
    runs, _ = collect(store, OFTEN)
    assert runs.get(timeout=HANG_S).attempt == 1


@pytest.mark.long
def test_record_dated_in_the_future_does_not_block_the_schedule(connect, caplog):
    store = connect()
    store[KEY] = done_at(datetime(2099, 1, 1, tzinfo=UTC))
    runs, _ = collect(store, OFTEN)
    assert runs.get(timeout=HANG_S).due.year < 2099
    assert "its record is dated 2099-01-01" in caplog.text


@pytest.mark.parametrize("due", [b"1e999", b"1e18", b"-1e18"])
def test_a_damaged_record_is_reported_and_can_be_deleted(connect, caplog, due):
    store = connect()
    store[KEY] = b'{"due_ms": %b, "state": "running", "attempt": 1, "token": 1, "error": null}' % due
    runs, _ = collect(store, OFTEN)
    wait_until(lambda: "does not contain a valid schedule record: delete it" in caplog.text, "the warning")
    del store[KEY]
    assert runs.get(timeout=HANG_S)


def test_failure_to_start_a_thread_is_reported_and_uses_no_attempt(connect, monkeypatch):
    def fail(*arguments):
        raise RuntimeError("can't start new thread")

    def is_reported():
        return any(
            one.kind == "schedule_blocked" and "new thread" in one.message for one in problems.list_problems(backend)
        )

    store = connect()
    backend = store._backend
    with monkeypatch.context() as lacking:
        lacking.setattr(background, "start_like_the_host", fail)
        runs, _ = collect(store, OFTEN, retry=False)
        wait_until(is_reported, "the notice")
    assert runs.get(timeout=HANG_S).attempt == 1
    wait_until(lambda: not is_reported(), "the notice is gone")


def test_job_exception_is_recorded_and_the_schedule_continues(connect, caplog):
    runs = []

    @connect().every(OFTEN, name="job")
    def job(run):
        runs.append(run)
        if len(runs) == 2:
            job.stop()
        sys.exit("no paper")

    wait_until(lambda: len(runs) == 2, "the next run starts")
    last = finished(job)
    assert (last.state, last.error, last.attempt) == ("failed", "SystemExit: no paper", 1)
    assert "no paper" in caplog.text
    job.start()
    wait_until(lambda: len(runs) > 2, "it takes part again")


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("retry", [True, False])
def test_run_in_a_killed_process_is_retried_or_marked_failed(addresses, connect, retry):
    store = connect()
    store[KEY] = LONG_AGO
    program = """
        import datetime, signal
        import tenure._services.schedules.runner
        tenure._services.schedules.runner.SETTLING_S = 0
        store.every(datetime.timedelta(days=20_000), name="job", ttl=4)(lambda: os.kill(os.getpid(), 9))
        signal.pause()
    """
    run_program(addresses, program, exit_code=-signal.SIGKILL)
    killed = store.json[KEY]
    runs, schedule = collect(store, RARELY, retry=retry)
    last = finished(schedule)
    assert last.due.timestamp() * 1000 == killed["due_ms"]
    if retry:
        assert (last.state, last.attempt) == ("done", killed["attempt"] + 1)
        assert runs.get_nowait().token > killed["token"]
    else:
        assert (last.state, last.token) == ("failed", killed["token"])
    assert runs.empty()


@pytest.mark.long
def test_run_is_marked_failed_after_five_crashed_attempts(connect):
    store = connect()
    store[KEY] = Record(int(time.time() * 1000), "running", 5, 1).encode()
    runs, schedule = collect(store, RARELY)
    assert finished(schedule).state == "failed"
    assert runs.empty()


def test_lost_reply_neither_skips_nor_repeats_a_run(connect):
    store = connect()
    store[KEY] = LONG_AGO

    async def lose_the_answer(request, timeout_s):
        answer = await send(request, timeout_s)
        if b"running" in request:
            raise OutcomeUnknown
        return answer

    send, store._backend.send_async = store._backend.send_async, lose_the_answer
    runs, schedule = collect(store, RARELY, retry=False)
    assert runs.get(timeout=HANG_S).attempt == 1
    assert finished(schedule).state == "done"


def test_exit_waits_for_a_running_job_but_a_forked_child_does_not(cluster, addresses):
    cluster.leader[KEY] = LONG_AGO
    program = """
        import datetime, threading
        started = threading.Event()

        @store.every(datetime.timedelta(days=20_000), name="job")
        def job(run):
            started.set()
            run.stopping.wait()
            print(store.increment("runs"))

        started.wait()
        if os.fork():
            assert os.wait()[1] == 0
        else:
            job.start()
    """
    assert run_program(addresses, program) == "1\n"
    assert cluster.leader.json[KEY]["state"] == "done"


def test_async_job_runs_on_its_event_loop_and_close_waits_for_it(store):
    async def serve():
        started, counts = asyncio.Queue(), []
        async with store:

            @store.aio.every(OFTEN, name="job")
            async def job(run):
                started.put_nowait(asyncio.get_running_loop())
                assert await asyncio.to_thread(run.stopping.wait, HANG_S)
                counts.append(await store.aio.increment("runs"))

            assert await started.get() is asyncio.get_running_loop()
        return counts

    assert asyncio.run(serve()) == [1]


def test_run_cancelled_by_event_loop_shutdown_is_retried(addresses, connect):
    async def serve(store):
        started = asyncio.Event()

        @store.aio.every(RARELY, name="job")
        async def job():
            started.set()
            await asyncio.Event().wait()

        await started.wait()

    with tenure.connect(addresses) as store:
        store[KEY] = LONG_AGO
        asyncio.run(serve(store))
    runs = queue.Queue()

    @connect().every(RARELY, name="job")
    async def on_a_loop_of_its_own(run):
        runs.put(run)

    assert runs.get(timeout=HANG_S).attempt > 1


def test_schedule_declaration_rejects_invalid_arguments(connect):
    store = connect()
    wrong = {
        "every": [-1, True, "@reboot", "25:00", "61 * * * *", timedelta(0)],
        "name": ["", 1],
        "tz": ["Mars", "../x", 1],
        "ttl": ["1"],
        "time_limit": [0, "1"],
    }
    for name, values in wrong.items():
        for value in values:
            with pytest.raises(InvalidArgument, match=f"^{name}: "):
                store.every(**{"every": "03:00", "name": "job", name: value})
    for function in (lambda one, two: None, lambda: (yield)):
        with pytest.raises(InvalidArgument, match=r"^function: "):
            store.every(RARELY, name="job")(function)
    with pytest.raises(InvalidArgument, match="running event loop"):
        store.aio.every(RARELY, name="job")(lambda: None)
    assert store.every(RARELY, name="job")(lambda: 42)() == 42
    with pytest.raises(InvalidArgument, match="already has a schedule"):
        collect(store, RARELY)


def test_optional_parameter_receives_the_run_only_if_name_or_annotation_matches():
    def by_annotation(size=5, this: tenure.Run | None = None):
        return size, this

    def by_text(*, this: tenure.Run | None = None):
        return this

    assert adapt_job_function(lambda run=None: run)("run") == "run"
    assert adapt_job_function(lambda size=5: size)("run") == 5
    assert adapt_job_function(lambda anything, size=5: (anything, size))("run") == ("run", 5)
    assert adapt_job_function(by_annotation)("run") == (5, "run")
    assert adapt_job_function(by_text)("run") == "run"


def test_cancelled_error_raised_inside_a_job_counts_as_a_failure(connect):
    async def serve(store):
        @store.aio.every(RARELY, name="job")
        async def job():
            (helper := asyncio.create_task(asyncio.sleep(60))).cancel()
            await helper

        await asyncio.to_thread(wait_until, lambda: job.last_run().due.year > 1970, "the run begins")
        return await asyncio.to_thread(finished, job)

    connect()[KEY] = LONG_AGO
    last = asyncio.run(serve(connect()))
    assert (last.state, last.attempt, last.error) == ("failed", 1, "CancelledError: ")


@pytest.mark.parametrize("is_async", [False, True])
def test_schedule_continues_after_a_run_exceeds_its_time_limit(tmp_path, caplog, is_async):
    runs, released, cancelled = queue.Queue(), threading.Event(), threading.Event()

    def hang(run):
        runs.put(run)
        released.wait(ENDLESS_S)

    async def hang_async(run):
        runs.put(run)
        try:
            await asyncio.sleep(ENDLESS_S)
        finally:
            cancelled.set()

    with tenure.open(tmp_path, config=STABLE) as store:
        store[KEY] = LONG_AGO
        job = store.every(RARELY, name="job", time_limit=timedelta(seconds=0.1))(hang_async if is_async else hang)
        first, last = runs.get(timeout=HANG_S), finished(job)
        assert (last.state, last.error) == ("failed", "it has exceeded its time limit of 0.1 s")
        assert first.stopping.is_set()
        assert first.lost.is_set()
        assert not is_async or cancelled.wait(HANG_S)
        wait_until(
            lambda: [one.kind for one in problems.list_problems(store._backend)] == ["job_overdue"], "the notice"
        )
        job.run_now()
        assert runs.get(timeout=HANG_S).token > first.token
        released.set()
    assert "exceeded its time limit" in caplog.text


def test_non_participating_process_can_request_a_run(connect):
    runs, _ = collect(connect(), RARELY)
    own_runs, schedule = collect(store := connect(), RARELY, take_part=False)
    wait_until(lambda: KEY in store, "the other process has joined")
    next_run = schedule.next_run()
    assert next_run.year == 2079
    schedule.run_now()
    assert runs.get(timeout=HANG_S).due.timestamp() == pytest.approx(time.time(), abs=60)
    assert finished(schedule).state == "done"
    assert (schedule.next_run(), list(store.keys())) == (next_run, [KEY.encode()])
    assert own_runs.empty()
    assert runs.empty()


def test_run_record_tracks_failure_count_and_last_success(connect):
    store, outcomes, seen = connect(), iter([1, 0, 0, 1]), []

    @store.every(OFTEN, name="job")
    def job():
        seen.append(store.json[KEY])
        if len(seen) == 4:
            job.stop()
        time.sleep(0.05)
        return 1 / next(outcomes)

    wait_until(lambda: len(seen) == 4 and job.last_run().state == "done", "four runs end")
    seen.append(store.json[KEY])
    assert [(one["failures"], one["failures_in_a_row"]) for one in seen] == [(0, 0), (0, 0), (1, 1), (2, 2), (2, 0)]
    never, first, second, third, last = (one["succeeded_ms"] for one in seen)
    assert never == 0 < seen[0]["due_ms"] + 45 < first == second == third < seen[3]["due_ms"] + 45 < last
    assert seen[0]["duration_ms"] is None
    assert all(50 <= one["duration_ms"] < 1000 * HANG_S for one in seen[1:])


def test_environment_variable_disables_scheduled_jobs(connect, monkeypatch):
    store, other_runs = connect(), []
    connect().every(OFTEN, name="other")(other_runs.append)
    monkeypatch.setenv("TENURE_SCHEDULES", "off")
    runs, schedule = collect(store, OFTEN)
    schedule.start()
    wanted = len(other_runs) + 3
    wait_until(lambda: len(other_runs) >= wanted, "a process without the variable makes some runs")
    assert runs.empty()
    assert KEY not in store
    monkeypatch.setenv("TENURE_SCHEDULES", "of")
    with pytest.raises(InvalidArgument, match=r"^TENURE_SCHEDULES: "):
        schedule.start()
    monkeypatch.delenv("TENURE_SCHEDULES")
    schedule.start()
    assert runs.get(timeout=HANG_S)


def test_a_full_store_does_not_stop_a_schedule(tmp_path):
    def fail(run):
        runs.put(run)
        if is_full:
            raise ValueError("no room " * 100)

    runs, is_full = queue.Queue(), False
    with tenure.open(tmp_path, config=replace(STABLE, max_memory_bytes=2 << 20)) as store:
        job = store.every(OFTEN, name="job")(fail)
        runs.get(timeout=HANG_S)
        with contextlib.suppress(StoreFull):
            for number in itertools.count():
                store.set(f"page/{number}", bytes(100_000))
        is_full, full_since = True, datetime.now(UTC)
        wait_until(lambda: (last := job.last_run()).state == "failed" and last.due > full_since, "a run is recorded")
        job.stop()
        assert finished(job).error.startswith("ValueError: no room")


def test_jobs_start_only_after_import_and_a_startup_delay(cluster, addresses, tmp_path):
    """The run is due when it is declared, and the startup delay must not make it count as missed."""
    (tmp_path / "jobs.py").write_text(
        "from __main__ import due, loading_s, note, store, time\n"
        "store.every(due, name='job', catch_up=False)(lambda run: note(run, 'last_line' in globals()))\n"
        "time.sleep(loading_s)\n"
        "last_line = True\n"
    )
    head = f"""
        import queue, sys
        sys.path.append({str(tmp_path)!r})
        import tenure._services.schedules.plans
        tenure._services.schedules.plans.LATE_MS = 6000
        store.get("connected")
        runs, began = queue.Queue(), time.monotonic()
        due = int(time.time())  # as an interval, it has just ended for the first time since 1970

        def note(run, is_loaded):
            runs.put((run.due.timestamp() == due, is_loaded, time.monotonic() - began >= 2))
    """
    short_command = """
        loading_s = 0
        import jobs
        time.sleep(1)
        print(all(is_settled for _, _, is_settled in runs.queue))  # only a slow machine stays long enough for a run
    """
    slow_start = """
        loading_s = 6.5
        import jobs
        print(all(runs.get()))
    """
    for body in (short_command, slow_start):
        cluster.leader[KEY] = LONG_AGO
        assert run_program(addresses, head + body) == "True\n"


def test_stopped_schedule_is_not_passed_on_to_forked_workers(store):
    store.every(RARELY, name="kept")(print)
    store.every(RARELY, name="stopped")(print).stop()
    scheduler = store._services()._new_scheduler()  # as in a worker
    scheduler.add_inherited()
    assert scheduler.started() == ["kept"]


@pytest.mark.parametrize("ending", ["returns", "raises", "is interrupted"])
def test_lost_is_set_for_work_that_outlives_an_unschedule(store, ending):
    def job(run):
        runs.put(run)
        if ending == "raises":
            raise KeyError
        if ending == "is interrupted" and run.attempt == 1:
            run.mark_interrupted()

    runs, store[KEY] = queue.Queue(), LONG_AGO
    schedule = store.every(RARELY, name="job")(job)
    run = runs.get(timeout=HANG_S)
    finished(schedule)
    assert run.lost.is_set() == (ending != "returns")
