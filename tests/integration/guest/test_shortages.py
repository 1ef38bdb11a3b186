"""A moment without threads or memory makes calls fail, but leaves nothing behind that stays broken."""

import asyncio
import contextlib
import itertools
import os
import subprocess
import sys
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from tests.harness.ports import free_port
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.shortages import HAS_GLIBC, no_threads
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._configuration import empty_members
from tenure._process import threads
from tenure._process.background import Background
from tenure._process.shielding import in_thread
from tenure._services.locks import acquisitions, renewals
from tenure._shared import attachment, link
from tenure.engine import State
from tenure.engine._notices.memory_limit import MemoryMonitor

needs_own_heap = pytest.mark.skipif(
    not HAS_GLIBC or "TENURE_SANITIZED" in os.environ, reason="filling the heap needs glibc's allocator"
)
PRELUDE = """
import asyncio, contextlib, sys, threading, time
from tests.harness.shortages import little_memory, no_threads, use_one_heap
use_one_heap()
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
import tenure
from tenure.engine import State

def keep_a_stack():
    "glibc reuses the stack of a thread that has ended, so that the kernel grants the next one without memory."
    import os
    (thread := threading.Thread()).start()
    thread.join()
    wait_until(lambda: not os.path.exists(f"/proc/self/task/{thread.native_id}"))

def can_write(store):
    with contextlib.suppress(tenure.TenureError):
        return store.increment("attempts", timeout=2)
"""


def run(program, directory):
    """Run `program` in a new process, in which tenure has no background thread yet. Returns the words it prints."""
    ran = subprocess.run(
        [sys.executable, "-c", PRELUDE + textwrap.dedent(program)],
        cwd=directory, env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}, capture_output=True, text=True,
        check=False, timeout=2 * HANG_S,
    )  # fmt: skip
    assert ran.returncode == 0, ran.stderr
    return ran.stdout.split()


def raise_once(monkeypatch, owner, name, times=1):
    """Make the next calls of a method raise `MemoryError`. Returns an event that is set by the last of them."""
    method, has_raised, calls = getattr(owner, name), threading.Event(), itertools.count(1)

    def fail(*_, **__):
        if next(calls) >= times:
            monkeypatch.setattr(owner, name, method)
            has_raised.set()
        raise MemoryError

    monkeypatch.setattr(owner, name, fail)
    return has_raised


# ------------------------------------------------------------------------------------------------------------- memory


@needs_own_heap
@pytest.mark.parametrize("start", ["daemon_thread('new', ran.set).start()", "start_native_thread(ran.set)"])
def test_start_raises_if_the_new_thread_dies_for_lack_of_memory(tmp_path, start):
    program = f"""
        from tenure._process.threads import daemon_thread, start_native_thread
        ran, has_raised = threading.Event(), False
        keep_a_stack()
        with little_memory():
            try:
                {start}
            except RuntimeError:
                has_raised = True
            time.sleep(0.2)  # a start that does not wait must not be saved by the end of the shortage
        print(has_raised or ran.wait(HANG_S), has_raised and (ran.is_set() or threading.active_count() > 1))
        {start}
        print(ran.wait(HANG_S))
    """
    assert run(program, tmp_path) == ["True", "False", "True"]


def test_start_raises_if_threading_waits_forever_and_a_late_thread_does_nothing(monkeypatch):
    start, may_start, has_started, ran = threading.Thread.start, threading.Event(), threading.Event(), []

    def hang(thread):
        if thread.name == "late":
            may_start.wait(HANG_S)
        start(thread)
        if thread.name == "late":
            has_started.set()

    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", hang)
        patched.setattr(threads, "MAX_START_POLLS", 2)
        with pytest.raises(RuntimeError, match="can't start new thread"):
            (late := threads.daemon_thread("late", ran.append, 1)).start()
    may_start.set()
    assert has_started.wait(HANG_S)
    late.join(HANG_S)
    assert (late.is_alive(), ran) == (False, [])


@needs_own_heap
def test_member_that_ran_out_of_memory_is_reopened_although_the_first_attempt_lacks_memory_too(tmp_path):
    program = """
        from tenure.engine._runtime import transient_failures
        transient_failures.FIRST_PAUSE_S = 0.05
        with tenure.open("data", config=STABLE) as store:
            for number in range(600):
                store.set("key", b"%d" % number)
            failed = store.engine
            keep_a_stack()
            with little_memory():
                with contextlib.suppress(tenure.TenureError, MemoryError):
                    for number in range(100_000):  # until the log must grow
                        store.set("key", b"%d" % number)
                time.sleep(1)
            wait_until(lambda: can_write(store))
            print(store.engine is not failed)
    """
    assert run(program, tmp_path) == ["True"]


@needs_own_heap
def test_call_tells_whether_its_member_runs_even_if_there_is_no_memory_for_the_gauges(tmp_path):
    program = """
        from tenure.engine import State
        from tenure.engine._runtime.outcome import Call, Code
        with tenure.open("data", config=STABLE) as store:
            store.set("key", b"value")
            engine = store.engine
            with little_memory():
                error = engine._calls.error(Call.WRITE, Code.MEMORY, 0)
            print(error.code == "overloaded" or engine.state is not State.LEADER)
    """
    assert run(program, tmp_path) == ["True"]


@needs_own_heap
def test_leader_that_could_not_record_a_version_stops_rather_than_refusing_every_write(tmp_path):
    """While a snapshot is open, each write adds to the list of versions that the store must keep."""
    program = """
        with tenure.open("data", config=STABLE) as store:
            for number in range(600):
                store.set("key", b"%d" % number)
            with store.snapshot(), little_memory(holes=1000):
                for _ in range(3):
                    with contextlib.suppress(tenure.TenureError, MemoryError):
                        store.set("key", b"new", timeout=2)
                    time.sleep(0.1)
            print(wait_until(lambda: can_write(store)) > 0)
    """
    assert run(program, tmp_path) == ["True"]


def test_events_are_still_handled_after_a_periodic_check_lacked_memory(tmp_path, monkeypatch):
    has_lost = threading.Event()
    with tenure.open(tmp_path, config=STABLE) as store:
        store["a"] = b"1"
        store.engine.register_leader_loss_callback(has_lost.set)
        assert raise_once(monkeypatch, MemoryMonitor, "check").wait(HANG_S)
    assert has_lost.wait(HANG_S)


def test_process_attaches_again_after_its_link_lacked_memory(tmp_path, monkeypatch):
    has_raised = raise_once(monkeypatch, attachment.Attachment, "follow")
    with tenure.open(tmp_path, shared=True, keeper=False, config=STABLE) as store:
        assert has_raised.wait(HANG_S)
        assert store.increment("count") == 1
        store._backend.link()._holder.hand_over("the test asks for it")
        wait_until(lambda: store.holder_pid != os.getpid())
        assert store.increment("count") == 2


def test_close_finishes_a_shutdown_that_has_lacked_memory(tmp_path, monkeypatch):
    store = tenure.open(tmp_path, config=STABLE)
    store.set("key", b"value")
    engine, failures = store.engine, []
    monkeypatch.setattr(threading, "excepthook", lambda failure: failures.append(failure.exc_type))
    raise_once(monkeypatch, type(engine._lifecycle), "_shut_down")
    engine._lifecycle.begin()
    wait_until(lambda: failures == [MemoryError])
    store.close()
    assert engine._lifecycle.ended
    with tenure.open(tmp_path, config=STABLE) as store:
        assert store.get("key") == b"value"


def fail_to_spawn_once(monkeypatch, name):
    """Make the next start of the background coroutine `name` raise `MemoryError`."""
    spawn = Background.spawn

    def spawn_others(background, coroutine):
        if coroutine.__name__ != name:
            return spawn(background, coroutine)
        monkeypatch.setattr(Background, "spawn", spawn)
        coroutine.close()
        raise MemoryError

    monkeypatch.setattr(Background, "spawn", spawn_others)


@pytest.mark.parametrize(
    ("owner", "step"),
    [
        (acquisitions.Acquisition, "start_request"),
        (acquisitions.Acquisition, "record_grant"),
        (renewals.Renewals, "keep"),
    ],
)
def test_semaphore_caller_that_lacks_memory_gets_the_error_and_keeps_no_permit(tmp_path, monkeypatch, owner, step):
    async def main():
        async with tenure.open(tmp_path, config=STABLE) as store:
            semaphore = store.aio.semaphore("exports", 1, ttl=10 * HANG_S)
            raise_once(monkeypatch, owner, step)
            with pytest.raises(MemoryError):
                await semaphore.acquire()
            async with semaphore as permit:
                assert [one.token for one in await semaphore.owners()] == [permit.token]

    asyncio.run(asyncio.wait_for(main(), HANG_S))


def test_locks_are_still_renewed_after_a_scan_lacked_memory(tmp_path, monkeypatch):
    with tenure.open(tmp_path, config=STABLE) as store, store.lock("nightly", ttl=10 * HANG_S):
        (acquisition,) = (one for one in renewals.renewals().acquisitions.copy() if one.options.name == b"nightly")
        valid_until = acquisition.valid_until
        assert raise_once(monkeypatch, renewals.Renewals, "_scan").wait(HANG_S)
        acquisition.renew_at = 0.0
        wait_until(lambda: acquisition.valid_until > valid_until)


def test_renewal_task_starts_although_the_first_attempt_lacks_memory(monkeypatch):
    idle = renewals.Renewals()  # the process's own task may still be running
    fail_to_spawn_once(monkeypatch, "_run")
    idle.request_scan()
    wait_until(lambda: idle._task)


# ------------------------------------------------------------------------------------------------------------ threads


@pytest.mark.parametrize("kind", ["lock('nightly', ttl=600)", "semaphore('nightly', 1, ttl=600)"])
@pytest.mark.parametrize("is_awaited", [False, True], ids=["blocking", "awaited"])
def test_acquire_that_lacks_a_thread_does_not_leave_the_lock_held(tmp_path, kind, is_awaited):
    acquire = f"asyncio.run(store.aio.{kind}.acquire())" if is_awaited else f"store.{kind}.acquire()"
    holders = f"store.{kind}.owner()" if kind.startswith("lock") else f"store.{kind}.owners()"
    program = f"""
        with tenure.open("data", config=STABLE) as store:
            with no_threads():
                try:
                    {acquire}
                except RuntimeError:
                    print(bool({holders}))
            {acquire}
            print(bool({holders}))
    """
    assert run(program, tmp_path) == ["False", "True"]


def test_schedule_that_lacks_a_thread_is_not_started_and_frees_its_name(tmp_path):
    program = """
        from tenure._services.schedules import runner
        runner.SETTLING_S = 0
        with tenure.open("data", config=STABLE) as store:
            ran, dormant = threading.Event(), store.every(0.1, name="report", take_part=False)(lambda: print("first"))
            with no_threads():
                for start in (dormant.start, lambda: store.every(0.1, name="report")(lambda: print("second"))):
                    try:
                        start()
                    except RuntimeError:
                        print("raised")
            store.every(0.1, name="report")(lambda: ran.set())
            print(ran.wait(HANG_S))
    """
    assert run(program, tmp_path) == ["raised", "raised", "True"]


def test_worker_drives_its_link_until_it_can_start_a_thread(tmp_path, monkeypatch):
    """Without a master, the uWSGI process that imported the application becomes the first worker."""
    with monkeypatch.context() as importing:
        importing.setattr(link, "is_uwsgi_master", lambda: True)
        store = tenure.open(tmp_path, shared=True, config=STABLE)
    with store:
        with no_threads():
            assert store.increment("count") == 1
        assert store.increment("count") == 2
        assert not store._backend._link.has_no_thread


@pytest.mark.parametrize("name", ["tenure-events", "tenure-admin", "tenure-reopen"])
def test_open_that_lacks_one_thread_frees_its_directory_and_its_ports(tmp_path, monkeypatch, name):
    start, admin = threading.Thread.start, f"127.0.0.1:{free_port()}"

    def start_others(thread):
        with no_threads() if thread.name == name else contextlib.nullcontext():
            start(thread)

    with monkeypatch.context() as limited:
        limited.setattr(threading.Thread, "start", start_others)
        with pytest.raises(RuntimeError, match="can't start new thread") as failure:
            tenure.open(tmp_path, admin=admin, config=STABLE)
    tenure.open(tmp_path, admin=admin, config=STABLE).close()
    assert failure.traceback  # it has kept the first attempt's objects alive


def test_guarded_member_is_closed_if_its_guard_lacks_a_thread(tmp_path):
    member, store = mock.Mock(directory=tmp_path, has_data=lambda: False), mock.Mock()
    with mock.patch("tenure.engine._probe.Probe") as probe, no_threads(), pytest.raises(RuntimeError):  # noqa: PT012
        probe().__enter__().await_answers.return_value = False
        probe().__exit__.return_value = False
        empty_members.EmptyMemberGuard(print).start(member, None, lambda: store)
    store.close.assert_called_once()


def test_callback_closes_its_engine_without_a_thread(tmp_path, monkeypatch):
    store, may_close = tenure.open(tmp_path, config=STABLE), threading.Event()
    lifecycle = store.engine._lifecycle
    monkeypatch.setattr(MemoryMonitor, "check", lambda monitor: may_close.is_set() and is_ours() and lifecycle.close())
    events = lifecycle._pumps[0]

    def is_ours():
        return threading.current_thread() is events

    with no_threads():
        may_close.set()
        wait_until(lambda: lifecycle.ended)
    store.close()


def test_awaited_close_releases_locks_without_a_thread(tmp_path):
    async def close_while_holding():
        with contextlib.ExitStack() as shortage:
            async with tenure.open(tmp_path, config=STABLE) as store:
                await store.aio.lock("nightly", ttl=600).acquire()
                shortage.enter_context(no_threads())
        return store.engine.state

    assert asyncio.run(close_while_holding()) is State.CLOSED
    with tenure.open(tmp_path, config=STABLE) as store:
        assert store.lock("nightly").owner() is None


def test_serve_stops_cleanly_without_a_thread(tmp_path):
    program = f"""
        import os, signal
        from tenure.cli import main
        from tenure.cli.serve import ServedMember
        shortage = no_threads()

        def stop_when_ready(member):
            shortage.__enter__()
            os.kill(os.getpid(), signal.SIGTERM)
            return "ready"

        ServedMember.ready_line = stop_when_ready
        sys.argv = "tenure serve --id 1 --cluster test --directory data --member 1=127.0.0.1:{free_port()}".split()
        sys.stderr = sys.stdout
        main()
    """
    assert run(program, tmp_path)[-1] == "stopped"


def test_call_that_was_refused_a_thread_is_not_made_later():
    calls = []

    async def call_twice():
        with no_threads(), pytest.raises(RuntimeError):
            await in_thread(lambda: calls.append("refused"))
        await in_thread(lambda: calls.append("accepted"))

    asyncio.run(call_twice())
    assert calls == ["accepted"]


def test_call_that_its_pool_drops_is_cancelled():
    async def drop_a_call():
        with ThreadPoolExecutor(1) as pool:
            pool.submit((may_end := threading.Event()).wait, HANG_S)
            call = in_thread(int, pool)
            pool.shutdown(wait=False, cancel_futures=True)
            may_end.set()
        await asyncio.wait([call], timeout=HANG_S)
        return call.cancelled()

    assert asyncio.run(drop_a_call())
