"""An awaited transaction over `tenure.connect` runs in a thread, which later calls reuse."""

import asyncio
import contextvars
import subprocess
import sys
import textwrap
import threading
import weakref

import pytest
from tests.harness.shortages import no_threads
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._process.forks import PerProcess
from tenure._remote import threads


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setattr(threads, "idle_workers", PerProcess(dict))  # earlier tests may have left some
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


def test_calls_share_a_thread_but_no_context_variables(store, monkeypatch):
    monkeypatch.setattr(threads, "IDLE_S", HANG_S)
    user = contextvars.ContextVar("user", default=None)

    def sign_in(transaction):
        earlier = user.get()
        user.set("ann")
        return earlier, threading.current_thread()

    first, second = (asyncio.run(store.aio.run(sign_in)) for _ in range(2))
    assert first == second == (None, first[1])
    monkeypatch.setattr(threads, "IDLE_S", 0.01)
    result = weakref.ref(asyncio.run(store.aio.run(lambda transaction: threading.Event())))
    wait_until(lambda: result() is None and not first[1].is_alive())


def test_idle_thread_keeps_neither_a_process_from_ending_nor_a_child_from_running(store):
    program = f"""
        import asyncio, os, warnings, tenure
        from tenure._remote import threads

        warnings.simplefilter("ignore")
        threads.IDLE_S = 3600
        store = tenure.connect({store._backend.addresses!r}, timeout={HANG_S})
        asyncio.run(store.aio.run(lambda transaction: transaction.increment("orders")))
        if child := os.fork():
            os.waitpid(child, 0)
        asyncio.run(store.aio.run(lambda transaction: transaction.increment("orders")))
    """
    subprocess.run([sys.executable, "-c", textwrap.dedent(program)], check=True, timeout=HANG_S)
    assert store["orders"] == b"3"
