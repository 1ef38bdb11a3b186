"""When the process that runs a shared member exits, a keeper process takes over without losing calls."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
from tests.harness.ports import free_addresses
from tests.harness.product_timeouts import ENDLESS_S
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import OPEN, keepers, mapped_stores

import tenure
from tenure._host.python.host_core import CAMPAIGN
from tenure._shared import link
from tenure.errors import MemberFailed, OutcomeUnknown, Timeout

AS_PID_1 = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"]


def next_holder(store, former):
    wait_until(lambda: store.holder_pid != former)
    return store.holder_pid


@pytest.mark.parametrize("end", ["kill", "finish"])
def test_writes_are_applied_once_across_takeovers(holder, store, directory, end):
    counts, over = [], threading.Event()

    def count():
        while not over.is_set():
            counts.append(store.increment("n"))

    async def count_in_tasks():
        while not over.is_set():
            counts.extend(await asyncio.gather(*(store.aio.increment("n") for _ in range(20))))

    def progress():
        goal = len(counts) + 100
        wait_until(lambda: len(counts) > goal)

    with store.lock("job", ttl=100) as lock, ThreadPoolExecutor(3) as threads:
        running = [threads.submit(count), threads.submit(count), threads.submit(asyncio.run, count_in_tasks())]
        try:
            progress()
            getattr(holder, end)()
            keeper = next_holder(store, holder.pid)
            assert keepers(directory) == [keeper]
            progress()
            os.kill(keeper, signal.SIGKILL)
            next_holder(store, keeper)
            progress()
        finally:
            over.set()
        for one in running:
            one.result()
        assert not lock.lost.is_set()
    assert sorted(counts) == list(range(1, len(counts) + 1))
    store.close()
    wait_until(lambda: not keepers(directory))
    assert not (directory / "member.sock").exists()
    with tenure.open(directory) as alone:
        assert int(alone["n"]) == len(counts)


def test_watches_unmap_a_dead_holders_memory_and_miss_no_change(holder, store, monkeypatch):
    may_start, start_keeper = threading.Event(), link.start_keeper
    monkeypatch.setattr(link, "start_keeper", lambda *given: may_start.wait() and start_keeper(*given))
    paused, unused, blocked = store.watch("n"), store.watch("n"), store.watch("later")
    with ThreadPoolExecutor() as threads:
        later = threads.submit(next, blocked)
        try:
            store.increment("n")
            assert next(paused).value == b"1"
            store.increment("n")
            store.engine.take_snapshot()  # so that the next holder's journal lacks these changes
            holders = mapped_stores(holder.pid) & mapped_stores()
            assert holders
            holder.kill()
            wait_until(lambda: not mapped_stores() & holders)
        finally:
            may_start.set()
            store.set_many({"n": b"3", "later": b"x"}, timeout=HANG_S)
        assert later.result().value == b"x"
    assert [next(paused).value for _ in range(2)] == [b"2", b"3"]
    assert [next(unused).value for _ in range(3)] == [b"1", b"2", b"3"]


def test_a3_holder_death_is_detected_despite_an_idle_forked_child(holder, store):
    store.increment("n")
    child = holder.do("os.fork() or time.sleep(4 * HANG_S) or os._exit(0)")
    try:
        holder.kill()
        holder.wait()
        assert store.increment("n") == 2
    finally:
        os.kill(child, signal.SIGKILL)


def test_keeper_inherits_settings_and_survives_parent_exit_and_sigterm(worker, directory):
    first, second = worker(), worker()
    first.do("store = tenure.open(directory, shared=True, cluster='shop', redis='127.0.0.1:0', redis_password='x')")
    assert second.do("os.closerange(0, 3); " + OPEN) == first.pid
    assert first.finish() == 0
    assert second.do("store.increment('n', timeout=HANG_S)") == 1
    with tenure.open(directory, shared=True, cluster="shop") as store:
        (keeper,) = keepers(directory)
        assert {str(Path(f"/proc/{keeper}/fd/{number}").readlink()) for number in range(3)} == {os.devnull}
        second.terminate()
        os.kill(keeper, signal.SIGTERM)
        assert second.stdout.read() == ""
        with tenure.connect(store.engine.redis_address, password="x") as client:
            assert client.increment("n") == 2
        assert store.holder_pid == keeper


def test_new_process_defers_takeover_to_an_already_attached_one(holder, worker, directory, monkeypatch):
    monkeypatch.setattr(link, "TAKEOVER_DELAY_S", ENDLESS_S)
    attached = worker()
    attached.do(OPEN)
    attached.freeze()
    holder.finish()
    threading.Timer(0.3, attached.resume).start()  # gives this process a chance to take over wrongly
    with tenure.open(directory, shared=True) as store:
        assert [store.holder_pid] == keepers(directory)
        tenure.open(directory, shared=True, config=tenure.Config(call_timeout_s=HANG_S)).close()


def test_new_process_takes_over_if_attached_processes_are_frozen(holder, worker, directory, monkeypatch):
    monkeypatch.setattr(link, "TAKEOVER_DELAY_S", 0.1)
    attached = worker()
    attached.do(OPEN)
    attached.freeze()
    holder.kill()
    holder.wait()
    with tenure.open(directory, shared=True) as store:
        assert store.holder_pid == os.getpid()
        attached.resume()
        assert attached.do("store.increment('n')") == 1
        attached.finish()


def test_holder_that_cannot_write_files_reports_the_error_and_can_be_replaced(holder, directory, caplog):
    holder.do("import resource; store.increment('n'); resource.setrlimit(resource.RLIMIT_FSIZE, (10, 10))")
    with tenure.open(directory, shared=True) as store:
        assert "File too large" in caplog.text  # from creating the shared slot page
        with pytest.raises((OutcomeUnknown, MemberFailed)):  # the member may already have failed
            store.increment("other")
        with pytest.raises(MemberFailed):
            store.increment("n")
        holder.kill()
        holder.wait()
        assert store.increment("n") == 2


def test_gevent_process_can_start_the_keeper(holder, worker, directory):
    pytest.importorskip("gevent", reason="no build for this interpreter")
    patched = worker()
    patched.do("import gevent.monkey; gevent.monkey.patch_all(ssl=False); " + OPEN)
    holder.finish()
    counts = "sorted(one.get() for one in gevent.joinall([gevent.spawn(store.increment, 'n') for _ in range(30)]))"
    assert patched.do(counts) == list(range(1, 31))
    assert [patched.do("store.holder_pid")] == keepers(directory)
    assert patched.finish() == 0


def test_many_greenlets_share_a_connection(holder, worker):
    pytest.importorskip("gevent", reason="no build for this interpreter")
    patched = worker()
    patched.do("import gevent.monkey; gevent.monkey.patch_all(ssl=False); " + OPEN)
    counts = "sorted(one.get() for one in gevent.joinall([gevent.spawn(store.increment, 'n') for _ in range(200)]))"
    assert patched.do(counts) == list(range(1, 201))
    assert patched.do("store._backend.attachment(None)._common is not None")


def test_the_keeper_logs_through_an_attached_process(worker, directory, caplog):
    first = worker()
    first.do("store = tenure.open(directory, shared=True, config=tenure.Config(fsync='never'))")
    with tenure.open(directory, shared=True):
        first.kill()
        wait_until(lambda: 'fsync="never"' in caplog.text)
        assert keepers(directory)


def test_sigterm_to_all_processes_leaves_no_keeper_or_socket(holder, worker, directory):
    other = worker()
    other.do(OPEN)
    holder.terminate()
    (keeper,) = wait_until(lambda: keepers(directory))  # it is probably still starting
    os.kill(keeper, signal.SIGTERM)
    assert other.do("store.increment('n'), store.holder_pid") == (1, keeper)
    os.kill(keeper, signal.SIGTERM)
    other.terminate()
    wait_until(lambda: not keepers(directory))
    assert not (directory / "member.sock").exists()


def test_keeper_transfers_leadership_on_sigterm(worker, directory, tmp_path):
    def elect(id, campaign):
        def leads():
            campaign()
            time.sleep(0.1)  # let the election finish
            return peer.engine.leader == id

        wait_until(leads, f"member {id} leads")

    config = replace(STABLE, election_timeout_s=ENDLESS_S, promise_s=0.5)  # so only a handover changes the leader
    group = {"cluster": "shop", "members": free_addresses([1, 2])}
    first = worker()
    first.do(f"store = tenure.open(directory, shared=True, config=tenure.Config(**{settings_of(config)}), **{group})")
    with (
        tenure.open(directory, shared=True) as store,
        tenure.open(tmp_path / "two", member_id=2, config=config, **group) as peer,
    ):
        first.do("core = store._backend.link()._holder.tenant.engine._core")
        elect(1, lambda: first.do(f"core.call({int(CAMPAIGN)}, None, 0, time.monotonic_ns() + 10**9); None"))
        store.increment("n")
        first.finish()
        next_holder(store, first.pid)
        elect(2, lambda: peer.engine._core.call(CAMPAIGN, None, 0, time.monotonic_ns() + 10**9))
        store.increment("n")
        peer.engine.transfer_leadership(1)
        wait_until(lambda: peer.engine.leader == 1, "the keeper leads")
        os.kill(store.holder_pid, signal.SIGTERM)
        wait_until(lambda: peer.engine.leader == 2, "the keeper has handed over")
        assert store.increment("n") == 3


@pytest.mark.parametrize("name", ["uwsgi", "python-that-fails"])
def test_attached_process_takes_over_if_the_keeper_cannot_start(holder, store, monkeypatch, tmp_path, name):
    (tmp_path / name).symlink_to(shutil.which("false"))
    monkeypatch.setattr(sys, "executable", str(tmp_path / name))
    store.increment("n")
    holder.kill()
    assert next_holder(store, holder.pid) == os.getpid()
    assert store.increment("n") == 2


def test_takeover_rejects_a_replaced_directory(holder, store, directory, caplog):
    store.increment("n")
    moved = directory.rename(directory.with_name("moved"))
    directory.mkdir()
    holder.kill()
    wait_until(lambda: "was replaced" in caplog.text)
    with pytest.raises(Timeout, match="was replaced"):
        store.increment("n", timeout=0.05)
    moved.rename(directory)
    assert store.increment("n") == 2


def test_worker_running_as_pid_1_reaps_the_keeper(holder, worker, directory):
    if not shutil.which("unshare") or subprocess.run([*AS_PID_1, "true"], check=False, capture_output=True).returncode:
        pytest.skip("this user cannot make a PID namespace")
    init = worker(AS_PID_1)
    assert init.do(OPEN + "; os.getpid()") == 1
    holder.finish()
    assert init.do("store.increment('n')") == 1
    (keeper,) = keepers(directory)
    init.do("store.close()")
    wait_until(lambda: not Path(f"/proc/{keeper}").exists())
    assert init.finish() == 0


FORK_WITHIN_POPEN = """
has_pipe, has_forked, pipe = threading.Event(), threading.Event(), os.pipe

def slow_pipe():
    ends = pipe()
    has_pipe.set()
    has_forked.wait(0.5)  # in vain, unless the fork comes between
    return ends

os.pipe = slow_pipe
print(None, file=answers, flush=True)
assert has_pipe.wait(HANG_S)
if (child := os.fork()) == 0:
    time.sleep(4 * HANG_S)
    os._exit(0)
has_forked.set()
child
"""


def test_fork_during_keeper_startup_does_not_delay_takeover(holder, worker):
    """Celery forks its pool just as the old service exits. The child must not inherit `Popen`'s pipe."""
    forking = worker()
    assert forking.do(OPEN) == holder.pid
    forking.do(FORK_WITHIN_POPEN)
    holder.kill()
    child = forking.answer()
    try:
        assert forking.do("store.increment('n', timeout=HANG_S)") == 1
    finally:
        os.kill(child, signal.SIGKILL)
