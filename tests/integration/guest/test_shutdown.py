"""On close or exit, running jobs finish first, and locks are released once their `with` blocks end."""

import asyncio
import subprocess
import sys
import textwrap
import threading

import pytest
from tests.harness.product_timeouts import ENDLESS_S, LENGTHEN, lengthen
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import environment

import tenure
from tenure._services import calls
from tenure._services.schedules.records import Record
from tenure.errors import Closed, LockHeld

KEY = "tenure:schedule:job"
HEAD = f"""
import sys, threading, time, tenure
from concurrent.futures import ThreadPoolExecutor
from tenure._services.schedules import runner as schedule_runner
schedule_runner.SETTLING_S = 0
{LENGTHEN}
store = tenure.open(sys.argv[1], shared=True) if sys.argv[2] == "shared" else tenure.connect(sys.argv[2])
ready = threading.Event()
"""


@pytest.fixture
def member(tmp_path, monkeypatch):
    lengthen(monkeypatch)
    with tenure.open(tmp_path / "data", shared=True, redis="127.0.0.1:0", config=STABLE) as store:
        yield store


@pytest.fixture(params=["shared", "connect"])
def way(request, member):
    return "shared" if request.param == "shared" else member.engine.redis_address


@pytest.fixture
def store(way, member, tmp_path):
    with tenure.open(tmp_path / "data", shared=True) if way == "shared" else tenure.connect(way) as opened:
        yield opened


@pytest.fixture
def run(way, tmp_path):
    def run_to_its_end(body):
        program = tmp_path / "program.py"
        program.write_text(HEAD + textwrap.dedent(body))
        command = [sys.executable, program, tmp_path / "data", way]
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=2 * HANG_S, env=environment(), check=True
        )
        return done.stdout + done.stderr

    return run_to_its_end


@pytest.mark.long
@pytest.mark.parametrize("lazy_imports", ["normal", "all"])
def test_job_that_runs_at_exit_can_still_start_a_thread_pool(run, monkeypatch, lazy_imports):
    monkeypatch.setenv("PYTHON_LAZY_IMPORTS", lazy_imports)
    said = run("""
        @store.every(0.1, name="job")
        def job(run):
            ready.set()
            run.stopping.wait()
            with ThreadPoolExecutor(1) as pool:
                print(pool.submit(sys.get_lazy_imports).result())
        ready.wait()
    """)
    assert said == f"{lazy_imports}\n"


def test_exit_releases_locks_and_roles_and_prevents_reacquiring_them(member, run):
    said = run("""
        def lead():
            while True:
                with store.elected("scheduler", ttl=600) as term:
                    ready.set()
                    term.lost.wait()
        for _ in range(2):
            threading.Thread(target=lead, daemon=True).start()
        ready.wait()
        store.lock("singleton", ttl=600).acquire()
    """)
    assert said == ""
    assert member.lock("singleton").owner() is None
    with member.elected("scheduler", timeout=HANG_S):
        pass


def test_lock_still_in_use_at_exit_is_left_to_expire(member, run):
    said = run("""
        def work():
            with store.lock("stock", ttl=600):
                ready.set()
                threading.Event().wait()
        tenure._services.locks.renewals.give_back_all.__defaults__ = (0.1,)  # how long the exit waits for the block
        threading.Thread(target=work, daemon=True).start()
        ready.wait()
    """)
    assert "the lock 'stock' stays held until its TTL expires" in said
    with pytest.raises(LockHeld), member.lock("stock", timeout=0):
        pass


def test_locks_and_schedules_stay_active_while_a_non_daemon_thread_runs(run):
    said = run("""
        runs = []
        store.every(0.1, name="job")(runs.append)
        def serve():
            with store.lock("stock", ttl=600) as lock:
                ready.set()
                threading.main_thread().join()
                wanted = len(runs) + 3
                while len(runs) < wanted:
                    time.sleep(0.01)
                print("lost" if lock.lost.is_set() else "held")
        threading.Thread(target=serve).start()
        ready.wait()
    """)
    assert said == "held\n"


def test_schedules_stay_active_at_exit_while_a_thread_pool_is_busy(run):
    said = run("""
        runs = []
        store.every(0.1, name="job")(runs.append)
        def consume():
            while not tenure._process.exit_hooks.install_exit_hooks().has_begun:
                time.sleep(0.01)
            wanted = len(runs) + 3
            while len(runs) < wanted:
                time.sleep(0.01)
            print("they go on")
        ThreadPoolExecutor().submit(consume)
    """)
    assert said == "they go on\n"


@pytest.mark.parametrize("before", ["", "(idle := ThreadPoolExecutor()).submit(str).result()"])
def test_running_job_finishes_before_thread_pools_shut_down(member, run, before):
    member[KEY] = Record(0, "done", 1, 1).encode()
    said = run(f"""
        {before}
        @store.every(20_000 * 86_400, name="job")
        def upload(run):
            ready.set()
            run.stopping.wait()
            with ThreadPoolExecutor(1) as pool:
                print(pool.submit(str, "uploaded").result())
        ready.wait()
    """)
    assert (said, member.json[KEY]["state"]) == ("uploaded\n", "done")


def test_job_interrupted_by_exit_is_left_for_a_retry(member, run):
    member[KEY] = Record(0, "done", 1, 1).encode()
    said = run("""
        broken = threading.Event()
        @store.every(20_000 * 86_400, name="job")
        def upload():
            ready.set()
            threading.main_thread().join()
            upload.stop()
            broken.set()
            ThreadPoolExecutor(1).submit(str)
        threading.Thread(target=broken.wait).start()
        ready.wait()
    """)
    assert "shutdown interrupted the run" in said
    assert member.json[KEY]["state"] == "running"


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_multiprocessing_child_releases_its_locks_on_exit(member, run, method):
    run(f"""
        import multiprocessing
        def work():
            store.lock("singleton", ttl=600).acquire()
        if __name__ == "__main__":
            (child := multiprocessing.get_context({method!r}).Process(target=work)).start()
            child.join()
            assert child.exitcode == 0
    """)
    assert member.lock("singleton").owner() is None


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_multiprocessing_child_keeps_locks_and_schedules_while_a_pool_is_busy(member, run, method):
    said = run(f"""
        import multiprocessing
        def consume(lock, runs):
            while not tenure._process.exit_hooks.install_exit_hooks().has_begun:
                time.sleep(0.01)
            wanted = len(runs) + 3
            while len(runs) < wanted and not lock.lost.is_set():
                time.sleep(0.01)
            print(len(runs) >= wanted, store.lock("singleton").owner() is not None)
        def work():
            (lock := store.lock("singleton", ttl=600)).acquire()
            store.every(0.1, name="job")((runs := []).append)
            ThreadPoolExecutor().submit(consume, lock, runs)
        if __name__ == "__main__":
            (child := multiprocessing.get_context({method!r}).Process(target=work)).start()
            child.join()
            assert child.exitcode == 0
    """)
    assert said == "True True\n"
    assert member.lock("singleton").owner() is None


def test_close_waits_for_lock_holders_and_fails_waiters(member, store):
    events = []

    def work():
        try:
            with store.lock("stock", ttl=600) as lock:
                events.append("entered")
                is_told = lock.lost.wait(HANG_S)
                events.append(is_told and member.lock("stock").owner().token == lock.token)
        except tenure.TenureError as error:
            events.append(type(error))

    threads = [threading.Thread(target=work) for _ in range(2)]
    for thread in threads:
        thread.start()
    wait_until(lambda: events and member.engine.status().counters["waiting"], "one holds it, and one waits")
    store.close()
    for thread in threads:
        thread.join()
    assert sorted(events, key=str) == [Closed, True, "entered"]
    with member.lock("stock", timeout=HANG_S):
        pass


def test_async_close_waits_for_other_tasks_to_release_their_locks(member, store, monkeypatch):
    async def lead(leads):
        async with store.aio.elected("scheduler", ttl=600) as term:
            leads.set()
            await term.lost.wait()

    async def serve():
        async with store:
            task = asyncio.create_task(lead(leads := asyncio.Event()))
            await leads.wait()
            await store.aio.lock("singleton", ttl=600).acquire()
        await task

    monkeypatch.setattr(calls, "BLOCKS_S", ENDLESS_S)
    asyncio.run(serve())
    assert member.elected("scheduler").owner() is member.lock("singleton").owner() is None


def test_reentrant_close_from_a_signal_handler_does_not_deadlock(tmp_path):
    """A tracer simulates the handler at each line of `Thread.join` after the joined thread has ended."""
    program = """
        import faulthandler, sys, threading, tenure
        from tenure._process import exit_hooks
        faulthandler.dump_traceback_later(float(sys.argv[2]), exit=True)
        store = tenure.open(sys.argv[1], shared=True)
        [link] = [one for one in threading.enumerate() if one.name == "tenure-link"]

        def handler(frame, event, _):
            if frame.f_code.co_filename == threading.__file__:
                if event == "line" and link not in threading.enumerate():
                    exit_hooks.run_steps(exit_hooks.closing)
                    print("closed again")
                return handler

        sys.settrace(handler)
        exit_hooks.run_steps(exit_hooks.closing)
        sys.settrace(None)
    """
    command = [sys.executable, "-c", textwrap.dedent(program), tmp_path / "data", str(HANG_S)]
    done = subprocess.run(command, capture_output=True, text=True, env=environment(), check=False)
    assert done.returncode == 0, done.stderr
    assert "closed again" in done.stdout
