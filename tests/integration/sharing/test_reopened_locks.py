"""Locks outlast a member that fails and is reopened at once."""

import contextlib
import resource
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._shared import socket_backend
from tenure.engine._runtime.transient_failures import Reopening
from tenure.errors import MemberFailed, TenureError


@pytest.fixture
def kept(tmp_path):
    with tenure.open(tmp_path / "data", shared=True, keeper=True) as store:
        yield store


def break_keeper(store):
    resource.prlimit(store.holder_pid, resource.RLIMIT_FSIZE, (0, 0))
    with pytest.raises(TenureError):
        store["filler"] = b"x"


def test_waiter_outlasts_a_reopening(kept, monkeypatch):
    monkeypatch.setattr(socket_backend, "REOPENING_S", HANG_S)
    held = kept.lock("role", ttl=600).acquire()
    with ThreadPoolExecutor(1) as pool:
        standby = pool.submit(lambda: kept.lock("role", timeout=HANG_S).acquire().release())
        wait_until(lambda: kept.engine.status().counters["waiting"])
        break_keeper(kept)
        wait_until(lambda: kept.increment("writes"), ignoring=TenureError)
        held.release()
        standby.result()


def test_only_a_waiter_gives_its_member_time_to_come_back(tmp_path, monkeypatch):
    monkeypatch.setattr(Reopening, "is_due", lambda *_: False)
    monkeypatch.setattr(socket_backend, "REOPENING_S", 0.1)
    with tenure.open(tmp_path / "data", shared=True, keeper=False) as store, ThreadPoolExecutor(1) as pool:
        store.lock("role", ttl=600).acquire()
        standby = pool.submit(store.lock("role").acquire)
        wait_until(lambda: store.engine.status().counters["waiting"])
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
        try:
            with pytest.raises(TenureError):
                store["filler"] = b"x"
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        assert isinstance(standby.exception(HANG_S), MemberFailed)
        monkeypatch.setattr(socket_backend, "Outage", None)  # a new caller must not get that far
        with pytest.raises(MemberFailed):
            store.lock("other").acquire()


def test_locks_left_during_a_failure_are_released(kept):
    names = ("first", "second")
    with contextlib.suppress(TenureError), kept.lock(names[0], ttl=600), kept.lock(names[1], ttl=600):
        break_keeper(kept)
    wait_until(lambda: not any(kept.lock(name).owner() for name in names), ignoring=TenureError)
