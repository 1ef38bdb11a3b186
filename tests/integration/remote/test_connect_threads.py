"""An awaited transaction over `tenure.connect` runs in a thread, whose start must not hold up the event loop."""

import asyncio
import threading

import pytest
from tests.harness.shortages import no_threads
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure


@pytest.fixture
def store(tmp_path):
    with (
        tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as member,
        tenure.connect(member.engine.redis_address, timeout=HANG_S) as connected,
    ):
        yield connected


def order(transaction):
    return transaction.increment("orders")


def test_event_loop_runs_while_the_thread_is_starting(store, monkeypatch):
    def start_once_the_loop_has_run(thread):
        has_run = threading.Event()
        runner.get_loop().call_soon_threadsafe(has_run.set)
        has_run.wait(HANG_S)
        start(thread)

    start = threading.Thread.start
    with asyncio.Runner() as runner, monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", start_once_the_loop_has_run)
        assert runner.run(store.aio.run(order)) == 1


def test_failed_start_raises_and_writes_nothing(store, monkeypatch):
    def refuse(thread):
        raise RuntimeError("can't start new thread")

    with asyncio.Runner() as runner:
        with no_threads(), pytest.raises(RuntimeError, match="can't start new thread"):
            runner.run(store.aio.run(order))
        with monkeypatch.context() as patch:  # the first of the two threads starts, but not the second
            patch.setattr(threading.Thread, "start", refuse)
            with pytest.raises(RuntimeError, match="can't start new thread"):
                runner.run(store.aio.run(order))
        assert runner.run(store.aio.run(order)) == 1
