"""Skipped, late, hung and interrupted runs are reported, and interrupted runs are retried."""

import queue
import threading
from datetime import timedelta

import pytest
from tests.harness.product_timeouts import ENDLESS_S
from tests.harness.waiting import HANG_S, wait_until

from tenure._api import problems
from tenure._api.codec import locks
from tenure._services.schedules import plans as schedule_plans
from tenure._services.schedules import reports as schedule_reports
from tenure._services.schedules import runner as schedule_runner
from tenure._services.schedules.records import Record
from tenure.errors import Timeout

RARELY = timedelta(days=20_000)  # last due in 2024, and next in 2079
LONG_AGO = Record(0, "done", 1, 1).encode()


@pytest.fixture(autouse=True)
def prompt(monkeypatch, long_timeouts):
    monkeypatch.setattr(schedule_runner, "SETTLING_S", 0)
    monkeypatch.setattr(schedule_runner, "RETRY_S", 0.02)
    long_timeouts.setattr(schedule_reports, "TOLERANCE_S", 0)


def is_shown(store, kind, name):
    return any((one.kind, one.subject) == (kind, name.encode()) for one in problems.list_problems(store._backend))


@pytest.mark.long(keep=1)
@pytest.mark.parametrize("catch_up", [True, False])
def test_skipped_runs_are_logged_and_shown(connect, caplog, catch_up):
    store, name = connect(), f"skipping {catch_up}"
    store[f"tenure:schedule:{name}"] = LONG_AGO
    store.every(timedelta(days=10_000), name=name, catch_up=catch_up)(lambda: None)
    wait_until(lambda: is_shown(store, "runs_missed", name) and "has skipped runs" in caplog.text)
    following = "2024-10-04" if catch_up else "2052-02-20"
    assert f"runs from 1997-05-19 00:00:00+00:00 up to but not including {following}" in caplog.text


@pytest.mark.long
def test_catch_up_run_is_not_reported_as_missed(connect, caplog):
    store = connect()
    store["tenure:schedule:caught up"] = LONG_AGO
    job = store.every(RARELY, name="caught up")(lambda: None)
    wait_until(lambda: (last := job.last_run()).due.year == 2024 and last.state == "done")
    assert not is_shown(store, "runs_missed", "caught up")
    assert "caught up" not in caplog.text


@pytest.mark.long
def test_a_run_that_waits_for_the_lock_is_reported(connect, caplog, monkeypatch):
    monkeypatch.setattr(schedule_reports, "LATE_MS", 50)
    store = connect()
    store["tenure:schedule:late"] = LONG_AGO
    with connect().lock("tenure:schedule:late", ttl=ENDLESS_S):
        store.every(RARELY, name="late")(lambda: None)
        wait_until(lambda: is_shown(store, "runs_missed", "late") and "late for the run due at 2024" in caplog.text)


def test_a_hanging_run_is_reported_until_it_returns(connect, caplog):
    store, released = connect(), threading.Event()
    job = store.every(0.1, name="hanging")(lambda: released.wait(ENDLESS_S))
    try:
        wait_until(lambda: is_shown(store, "job_overdue", "hanging") and "give it a time_limit" in caplog.text)
        job.stop()
    finally:
        released.set()
    wait_until(lambda: not is_shown(store, "job_overdue", "hanging"))


def test_failed_release_of_the_schedule_lock_is_retried(connect, monkeypatch):
    store, failed = connect(), []
    send = store._backend.send_async

    async def fail_once(request, timeout_s):
        if locks.kind_of(request) == locks.RELEASE and b"tenure:schedule:once" in request and not failed:
            failed.append(request)
            raise Timeout("the member is moving to another process")
        return await send(request, timeout_s)

    monkeypatch.setattr(store._backend, "send_async", fail_once)
    store["tenure:schedule:once"] = LONG_AGO
    store.every(RARELY, name="once", ttl=ENDLESS_S)(lambda: None)
    wait_until(lambda: failed and store.lock("tenure:schedule:once").owner() is None)


def test_run_interrupted_by_shutdown_is_restarted_even_without_retry(connect):
    runs = queue.Queue()

    def export(run):
        runs.put(run)
        if run.attempt < 3:
            run.stopping.wait(ENDLESS_S)
            run.mark_interrupted()

    connect()["tenure:schedule:export"] = LONG_AGO
    for attempt in (1, 2, 3):
        with connect() as store:
            store.every(RARELY, name="export", retry=False)(export)
            run = runs.get(timeout=HANG_S)
        assert (run.attempt, run.due.year) == (attempt, 2024)
    assert connect().json["tenure:schedule:export"]["state"] == "done"


def test_run_interrupted_without_a_shutdown_counts_as_an_attempt(connect):
    store = connect()
    store["tenure:schedule:restless"] = LONG_AGO
    job = store.every(RARELY, name="restless")(lambda run: run.mark_interrupted())
    wait_until(lambda: job.last_run().state == "failed")
    assert job.last_run().attempt == schedule_plans.MAX_ATTEMPTS
