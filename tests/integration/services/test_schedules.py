"""Schedules: each run starts once, unless its process dies."""

import asyncio
import itertools
import queue
import signal
import sys
import time
from datetime import UTC, datetime, timedelta

import pytest
from tests.integration.cli.processes import wait_until

import tenure
from tenure._api.services.schedule_records import Record
from tenure.errors import InvalidArgument, OutcomeUnknown

from .programs import run_program

OFTEN = timedelta(seconds=0.1)
RARELY = timedelta(days=20_000)  # last due in 2024, and next in 2079
KEY = "tenure:schedule:job"
LONG_AGO = Record(0, "done", 1, 1).encode()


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


def test_a_new_schedule_has_missed_nothing(store):
    runs, schedule = collect(store, RARELY)
    wait_until(lambda: KEY in store, "it is recorded")
    assert schedule.last_run() is None
    assert store.json[KEY]["due_ms"] / 1000 == pytest.approx(time.time(), abs=60)
    assert runs.empty()


def test_only_the_latest_missed_run_is_caught_up(store):
    noon = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(hours=12)
    store[KEY] = done_at(noon - timedelta(days=400))
    runs, schedule = collect(store, f"{noon:%H:%M}")
    run = runs.get(timeout=30)
    last = finished(schedule)
    assert (run.due, last.due, last.state, last.token) == (noon, noon, "done", run.token)
    assert runs.empty()


def test_a_run_that_is_moved_to_a_later_hour_is_not_repeated_that_day(connect):
    store, now = connect(), datetime.now(UTC).replace(microsecond=0)
    store[KEY] = ran = done_at(now - timedelta(hours=2))
    reads, get = queue.Queue(), store.get
    store.get = lambda key: reads.put(key) or get(key)
    runs, _ = collect(store, f"{now - timedelta(hours=1):%H:%M:%S}")
    reads.get(timeout=30)
    with pytest.raises(queue.Empty):
        runs.get(timeout=0.3)
    assert get(KEY) == ran


def test_a_changed_timetable_applies_from_now_on(connect):
    store = connect()
    store[KEY] = Record(1, "done", 1, 1).encode()
    runs, _ = collect(store, OFTEN)
    assert runs.get(timeout=30).attempt == 1


def test_a_record_from_a_wrong_date_does_not_block_the_schedule(connect, caplog):
    store = connect()
    store[KEY] = done_at(datetime(2099, 1, 1, tzinfo=UTC))
    runs, _ = collect(store, OFTEN)
    assert runs.get(timeout=30).due.year < 2099
    assert "its record is of 2099-01-01" in caplog.text


@pytest.mark.parametrize("due", [b"1e999", b"1e18", b"-1e18"])
def test_a_damaged_record_is_reported_and_can_be_deleted(connect, caplog, due):
    store = connect()
    store[KEY] = b'{"due_ms": %b, "state": "running", "attempt": 1, "token": 1, "error": null}' % due
    runs, _ = collect(store, OFTEN)
    wait_until(lambda: "does not hold the record of a schedule: delete it" in caplog.text, "the warning")
    del store[KEY]
    assert runs.get(timeout=30)


def test_a_lack_of_threads_does_not_end_the_schedule(connect):
    store = connect()

    def fail_once(*arguments, **options):
        del store.lock
        raise RuntimeError("can't start new thread")

    store.lock = fail_once
    runs, _ = collect(store, OFTEN)
    assert runs.get(timeout=30).attempt == 1


def test_an_exception_is_recorded_and_the_schedule_goes_on(connect, caplog):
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


@pytest.mark.parametrize("retry", [True, False])
def test_a_run_whose_process_is_killed(addresses, connect, retry):
    store = connect()
    store[KEY] = LONG_AGO
    program = """
        from datetime import timedelta
        store.every(timedelta(days=20_000), name="job", ttl=0.9)(lambda: os.kill(os.getpid(), 9))
        time.sleep(40)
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


def test_a_run_that_killed_five_processes_is_given_up(connect):
    store = connect()
    store[KEY] = Record(int(time.time() * 1000), "running", 5, 1).encode()
    runs, schedule = collect(store, RARELY)
    assert finished(schedule).state == "failed"
    assert runs.empty()


def test_a_lost_answer_neither_loses_nor_repeats_a_run(connect):
    store = connect()
    store[KEY] = LONG_AGO

    def lose_the_answer(*arguments):
        del store.compare_and_set
        store.compare_and_set(*arguments)
        raise OutcomeUnknown

    store.compare_and_set = lose_the_answer
    runs, schedule = collect(store, RARELY, retry=False)
    assert runs.get(timeout=30).attempt == 1
    assert finished(schedule).state == "done"


def test_the_end_of_the_program_waits_for_a_run_that_a_child_does_not_share(cluster, addresses):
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


def test_a_coroutine_runs_on_its_loop_and_closing_waits_for_it(store):
    async def serve():
        started, counts = asyncio.Queue(), []
        async with store:

            @store.aio.every(OFTEN, name="job")
            async def job(run):
                started.put_nowait(asyncio.get_running_loop())
                await asyncio.to_thread(run.stopping.wait, 30)
                counts.append(await store.aio.increment("runs"))

            assert await started.get() is asyncio.get_running_loop()
        return counts

    assert asyncio.run(serve()) == [1]


def test_a_run_that_ends_with_its_loop_is_started_again(addresses, connect):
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

    assert runs.get(timeout=30).attempt > 1


def test_wrong_arguments(connect):
    store = connect()
    wrong = {
        "every": [60, "25:00", "61 * * * *", timedelta(0)],
        "name": ["", 1],
        "tz": ["Mars", "../x", 1],
        "ttl": ["1"],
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
