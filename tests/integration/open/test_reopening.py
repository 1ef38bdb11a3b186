"""After a transient failure, a member is reopened automatically and its store stays usable."""

import asyncio
import contextlib
import errno
import gc
import json
import os
import shutil
import subprocess
import sys
import threading
import time
import urllib.request
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from unittest import mock

import pytest
from tests.harness.live_directory import remove_live_directory
from tests.harness.ports import free_port
from tests.harness.shortages import no_threads
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._dev import file_faults
from tenure._shared import socket_backend
from tenure._shared.tenants import MemberTenant
from tenure.adapters.space import StoreSpace
from tenure.engine import State, _opening
from tenure.engine._runtime import transient_failures
from tenure.errors import Closed, InvalidArgument, MemberFailed, OutcomeUnknown, TenureError

SMALL = replace(STABLE, max_message_bytes=64 << 10, max_frame_bytes=1 << 20, segment_bytes=256 << 10)
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
both_ways = pytest.mark.parametrize("shared", [False, True], ids=["own", "shared"])


@dataclass
class Flags:
    on: bool = False


@pytest.fixture(autouse=True)
def quickly(monkeypatch):
    monkeypatch.setattr(transient_failures, "FIRST_PAUSE_S", 0.05)
    yield
    file_faults.clear()


@pytest.fixture
def obstacles(monkeypatch):
    """Record the names of the checks that blocked a reopen attempt."""
    found = []

    def noting(check, engine):
        if not (has_passed := check(engine)):
            found.append(check.__name__)
        return has_passed

    for check in (transient_failures.has_files, transient_failures.has_disk_space):
        monkeypatch.setattr(transient_failures, check.__name__, partial(noting, check))
    return found


@pytest.fixture
def is_reopening():
    """Return a function that says whether a store of this test still has its reopening thread."""
    of_other_tests = set(threading.enumerate())
    return lambda: any(thread.name == "tenure-reopen" for thread in set(threading.enumerate()) - of_other_tests)


@pytest.fixture
def small_disk(tmp_path):
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", tmp_path], capture_output=True, check=False
    )
    if mounted.returncode != 0:
        pytest.skip("mounting a small tmpfs needs root")
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


def fail(store, fault="fail_sync=1+:EIO"):
    """Make the member fail. It cannot reopen until `file_faults.clear` is called."""
    file_faults.configure(fault)
    with pytest.raises((OutcomeUnknown, MemberFailed)):
        store["doubtful"] = b"x"


def comes_back(store):
    def writes():
        with contextlib.suppress(TenureError):
            return store.increment("attempts", timeout=2)

    wait_until(writes)


def mapped_stores():
    return {line.split()[4] for line in Path("/proc/self/maps").read_text().splitlines() if "memfd:tenure" in line}


@both_ways
def test_member_reopens_after_disk_space_is_freed(small_disk, shared, obstacles, caplog):
    with tenure.open(small_disk / "data", shared=shared, config=SMALL) as store:
        store["first"] = b"1"
        with contextlib.suppress(OSError), (small_disk / "filler").open("wb", buffering=0) as filler:
            for _ in range(1024):
                filler.write(bytes(4096))
        written = 0
        with contextlib.suppress(OutcomeUnknown, MemberFailed):
            for written in range(1000):
                store[f"page/{written}"] = bytes(10_000)
        wait_until(lambda: obstacles.count("has_disk_space") >= 2)
        with pytest.raises(MemberFailed, match="free up disk space") as refusal:
            store["refused"] = b"x"
        assert refusal.value.cause == "disk_full"
        assert "being reopened" not in caplog.text  # no attempt while the disk is full
        (small_disk / "filler").unlink()
        comes_back(store)
        assert store.get_many(["first", f"page/{written - 1}", "refused"]) == [b"1", bytes(10_000), None]
        assert store.engine.status().failure is None


@both_ways
def test_member_recovers_from_disk_after_a_failed_sync(tmp_path, shared):
    """The write whose sync failed is gone from the files, so the new member must not show it."""
    with tenure.open(tmp_path, shared=shared, config=STABLE) as store:
        store["kept"] = b"1"
        fail(store, "hold_unsynced,fail_sync=1:EIO")
        comes_back(store)
        assert store["kept"] == b"1"
        store["later"] = b"2"
        doubtful = store.get("doubtful")
        file_faults.lose_power()
        store.close(graceful=False)
    file_faults.clear()
    with tenure.open(tmp_path, config=STABLE) as store:
        assert store.get_many(["kept", "later", "doubtful"]) == [b"1", b"2", doubtful]


@both_ways
def test_member_that_fails_while_no_thread_can_start_is_reopened(tmp_path, monkeypatch, shared):
    is_due, attempts = transient_failures.Reopening.is_due, []
    monkeypatch.setattr(
        transient_failures.Reopening, "is_due", lambda *given: is_due(*given) and not attempts.append(None)
    )

    def has_tried_twice():
        with contextlib.suppress(TenureError):
            store.set("doubtful", b"x", timeout=0.2)
        return len(attempts) >= 2

    with tenure.open(tmp_path, shared=shared, config=STABLE) as store:
        store["kept"] = b"1"
        with no_threads():
            file_faults.configure("fail_sync=1:EIO")
            wait_until(has_tried_twice)
        comes_back(store)
        assert store["kept"] == b"1"


@both_ways
def test_member_is_reopened_although_looking_at_its_failure_once_lacked_memory(tmp_path, monkeypatch, shared):
    errors = [MemoryError()]

    def has_files(_):
        if errors:
            raise errors.pop()
        return True

    monkeypatch.setattr(transient_failures, "has_files", has_files)
    with tenure.open(tmp_path, shared=shared, config=STABLE) as store:
        fail(store, "fail_sync=1:EIO")
        comes_back(store)
        assert not errors


@pytest.mark.parametrize("ending", ["close", "close the engine", "drop"])
def test_reopening_thread_ends_with_its_store(tmp_path, ending):
    before = set(threading.enumerate())
    store = tenure.open(tmp_path, config=STABLE)
    [thread] = [new for new in set(threading.enumerate()) - before if new.name == "tenure-reopen"]
    if ending == "close":
        store.close()
        assert not thread.is_alive()
    elif ending == "drop":
        del store
        gc.collect()
    else:
        store.engine.close()
    wait_until(lambda: not thread.is_alive())


@pytest.mark.parametrize("is_awaited", [False, True], ids=["blocking", "awaited"])
@pytest.mark.parametrize("has_reopened", [False, True], ids=["closing", "reopened"])
def test_call_refused_by_a_member_that_is_being_replaced_goes_to_the_new_one(
    tmp_path, monkeypatch, has_reopened, is_awaited
):
    """No holder can name the cause of that refusal, so the call must not claim that the member stopped for good."""
    is_closing, may_close = threading.Event(), threading.Event()
    ask_once = socket_backend.ask_once

    def close_slowly(_):
        is_closing.set()
        may_close.wait(HANG_S)

    def ask_for_the_cause(link, *arguments):
        monkeypatch.setattr(socket_backend, "ask_once", ask_once)
        failed = link.attachment
        try:
            if has_reopened:
                may_close.set()
                wait_until(lambda: link.attachment not in (None, failed))
            return ask_once(link, *arguments)
        finally:
            may_close.set()

    with tenure.open(tmp_path, shared=True, keeper=False, config=STABLE) as store:
        monkeypatch.setattr(MemberTenant, "close_endpoints", close_slowly)
        fail(store)
        file_faults.clear()
        assert is_closing.wait(HANG_S)
        monkeypatch.setattr(socket_backend, "ask_once", ask_for_the_cause)
        assert (asyncio.run(store.aio.increment("count")) if is_awaited else store.increment("count")) == 1
        assert may_close.is_set(), "the failed member refused the first attempt"


@pytest.mark.parametrize(
    "error", [TimeoutError("timed out"), OSError(errno.EMFILE, "Too many open files")], ids=["busy", "descriptors"]
)
def test_refused_call_raises_member_failed_if_the_holder_cannot_be_asked(tmp_path, monkeypatch, error):
    monkeypatch.setattr(MemberTenant, "failure", lambda _: None)  # never reopen
    with tenure.open(tmp_path, shared=True, keeper=False, config=STABLE) as store:
        fail(store)
        monkeypatch.setattr(socket_backend, "ask_once", mock.Mock(side_effect=error))
        with pytest.raises(MemberFailed, match=f"has stopped, .*{error.args[-1]}"):
            store.increment("count", timeout=10)


def test_shared_store_reports_its_removed_directory_after_a_backup_is_restored(tmp_path):
    data, backup = tmp_path / "data", tmp_path / "backup"
    with tenure.open(data, shared=True, keeper=False, config=STABLE) as store:
        shutil.copytree(data, backup, ignore=shutil.ignore_patterns("*.sock"))
        remove_live_directory(data)
        with pytest.raises((OutcomeUnknown, MemberFailed)):
            store["doubtful"] = b"x"
        backup.rename(data)
        with pytest.raises(MemberFailed, match="directory was removed"):
            store.increment("count", timeout=10)


def test_calls_report_the_failure_while_reopening_keeps_failing(tmp_path, caplog):
    with tenure.open(tmp_path, config=STABLE) as store:
        fail(store)
        wait_until(lambda: caplog.text.count("is being reopened") >= 2)
        with pytest.raises(MemberFailed, match="stopped: storage"):
            store.get("a")
        file_faults.clear()
        comes_back(store)


@both_ways
def test_settings_schedules_and_endpoints_work_after_reopening(tmp_path, shared):
    admin, redis = (f"127.0.0.1:{free_port()}" for _ in range(2))
    runs = []
    with tenure.open(tmp_path, shared=shared, admin=admin, redis=redis, config=STABLE) as store:
        flags, aio = store.settings("flags/", Flags), store.aio
        store.every(timedelta(seconds=0.2), name="tick")(lambda: runs.append(time.monotonic()))
        for value in (True,) if shared else (True, False):  # fail twice, unless the member moves to the keeper
            fail(store)
            file_faults.clear()
            comes_back(store)
            back = time.monotonic()
            store.json["flags/on"] = value
            wait_until(lambda value=value: flags.on is value)
            wait_until(lambda back=back: runs and runs[-1] > back)
            expected = json.dumps(value).encode()
            wait_until(
                lambda expected=expected: store["flags/on"] == store._get_now("flags/on", None, None) == expected
            )
            assert asyncio.run(aio.get("flags/on")) == expected
            with tenure.connect(redis, timeout=HANG_S) as remote, DIRECT.open(f"http://{admin}/status") as reply:
                assert (remote["flags/on"], json.load(reply)["state"]) == (expected, "leader")


def test_reopening_keeps_adapters_working_and_frees_the_old_memory(tmp_path):
    with tenure.open(tmp_path, config=STABLE) as store:
        space, before = StoreSpace(store, 0), mapped_stores()
        fail(store)
        file_faults.clear()
        comes_back(store)
        store["a"] = b"new"
        assert space.leads
        assert asyncio.run(space.read(lambda state: state.get(b"a"))) == b"new"
        wait_until(lambda: len(mapped_stores()) <= len(before))


@pytest.mark.parametrize("by_engine", [False, True])
def test_store_closed_during_reopening_stays_closed(tmp_path, by_engine, caplog, is_reopening):
    store = tenure.open(tmp_path, config=STABLE)
    fail(store)
    wait_until(lambda: "cannot reopen the member" in caplog.text)
    assert store.engine.state is State.FAILED
    (store.engine if by_engine else store).close()
    file_faults.clear()
    wait_until(lambda: not is_reopening())
    with pytest.raises(Closed):
        store.get("a")
    tenure.open(tmp_path, config=STABLE).close()  # the directory is free


@pytest.mark.parametrize("part", ["engine", "coordinator"])
def test_awaited_close_of_a_failed_member_prevents_reopening(tmp_path, part, caplog, is_reopening):
    with tenure.open(tmp_path, config=STABLE) as store:
        fail(store)
        wait_until(lambda: "cannot reopen the member" in caplog.text)
        asyncio.run(getattr(store, part).aio.close())
        file_faults.clear()
        wait_until(lambda: not is_reopening())
        assert store.engine.state is State.CLOSED
        tenure.open(tmp_path, config=STABLE).close()


def test_close_during_reopening_also_closes_the_replacement(tmp_path, monkeypatch, is_reopening):
    open_engine, has_closed = _opening.open_engine, threading.Event()

    def open_and_close(*arguments):
        replacement = open_engine(*arguments)
        store.engine.close()
        has_closed.set()
        return replacement

    with tenure.open(tmp_path, config=STABLE) as store:
        monkeypatch.setattr(_opening, "open_engine", open_and_close)
        fail(store)
        file_faults.clear()
        wait_until(lambda: has_closed.is_set() and not is_reopening())
        assert store.engine.state is State.CLOSED
        tenure.open(tmp_path, config=STABLE).close()


def test_close_with_an_invalid_timeout_does_not_prevent_reopening(tmp_path, caplog):
    with tenure.open(tmp_path, config=STABLE) as store:
        fail(store)
        wait_until(lambda: "cannot reopen the member" in caplog.text)
        with pytest.raises(InvalidArgument):
            store.engine.close(timeout="5")
        assert store.engine.state is State.FAILED
        file_faults.clear()
        comes_back(store)


def test_member_with_a_relative_secret_file_is_reopened_after_chdir(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("secret").touch(0o600)
    Path("secret").write_text("s" * 64)
    with tenure.open("data", config=replace(STABLE, secret_file="secret")) as store:
        monkeypatch.chdir("data")
        fail(store)
        file_faults.clear()
        comes_back(store)


def test_member_is_not_reopened_after_a_permanent_failure(tmp_path, monkeypatch, is_reopening):
    """Reopening would replace the lost store with an empty one."""
    causes = []

    def noting(engine):
        causes.append(transient_failures.transient_failure(engine))
        return causes[-1]

    monkeypatch.setattr("tenure._open.reopener.transient_failure", noting)
    with tenure.open(tmp_path / "data", config=STABLE) as store:
        (tmp_path / "data").rename(tmp_path / "moved")
        with pytest.raises((OutcomeUnknown, MemberFailed)):
            store["a"] = b"1"
        wait_until(lambda: causes and not is_reopening())
        assert causes == [None]
        assert store.engine.status().failure == "directory_removed"
        assert not (tmp_path / "data").exists()


@both_ways
def test_directory_removed_after_a_failure_is_not_recreated(tmp_path, shared, obstacles):
    """An operator might move the directory to free disk space."""
    with tenure.open(tmp_path / "data", shared=shared, config=STABLE) as store:
        store["a"] = b"1"
        fail(store)
        (tmp_path / "data").rename(tmp_path / "moved")
        file_faults.clear()
        wait_until(lambda: obstacles.count("has_files") >= 2)
        with pytest.raises(TenureError):
            store.get("a", timeout=0.5)
        (tmp_path / "moved").rename(tmp_path / "data")
        comes_back(store)
        assert store["a"] == b"1"


def test_member_and_admin_endpoint_reopen_under_gevent(tmp_path):
    pytest.importorskip("gevent", reason="no build for this interpreter")
    program = """
from gevent import monkey
monkey.patch_all()
import contextlib, socket, sys, time
import tenure
from tenure._dev import file_faults

with tenure.open(sys.argv[1], admin="127.0.0.1:" + sys.argv[2]) as store:
    file_faults.configure("fail_sync=1:EIO")
    while True:
        with contextlib.suppress(tenure.TenureError):
            store["a"] = b"1"
            break
        time.sleep(0.05)
    with socket.create_connection(("127.0.0.1", sys.argv[2])) as page:
        page.sendall(b"GET /health HTTP/1.0\\r\\n\\r\\n")
        print(store["a"], page.recv(12)[9:])

import gevent
with tenure.open(sys.argv[1]):
    gevent.wait()  # the greenlet that watches the member must not count as pending work
"""
    ran = subprocess.run(
        [sys.executable, "-c", program, tmp_path, str(free_port())],
        env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}, capture_output=True, text=True, check=False,
        timeout=HANG_S,
    )  # fmt: skip
    assert ran.stdout == "b'1' b'200'\n", ran.stderr
