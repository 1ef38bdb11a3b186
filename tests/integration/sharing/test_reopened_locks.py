"""Locks on a member that fails, and that is then reopened or stays down."""

import asyncio
import contextlib
import itertools
import math
import resource
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api.codec import locks
from tenure._dev import file_faults
from tenure._services.locks import renewals
from tenure._shared import socket_backend
from tenure._shared.attachment import Attachment
from tenure._shared.channels import LOST_REPLY
from tenure.engine._runtime.transient_failures import Reopening
from tenure.errors import Closed, MemberFailed, OutcomeUnknown, TenureError

LONG_S = 10 * HANG_S


@pytest.fixture
def pool():
    made = ThreadPoolExecutor(1)
    yield made
    made.shutdown(wait=False)


@pytest.fixture
def is_due(monkeypatch):
    """Keeps a failed member of this process down until a test sets `return_value` to True."""
    monkeypatch.setattr(Reopening, "is_due", made := mock.Mock(return_value=False))
    return made


@pytest.fixture
def store(tmp_path, is_due, monkeypatch):
    monkeypatch.setattr(socket_backend, "REPLY_MARGIN_S", HANG_S)  # so that a slow machine does not hide the cause
    with tenure.open(tmp_path / "data", shared=True, keeper=False, config=STABLE) as opened:
        yield opened


def fail(store):
    file_faults.configure("fail_sync=1+:EIO")
    try:
        with pytest.raises((OutcomeUnknown, MemberFailed)):
            store["doubtful"] = b"x"
    finally:
        file_faults.clear()


def take_role(store):
    with store.lock("role"):
        pass


def take_role_async(store):
    async def take():
        async with store.aio.lock("role"):
            pass

    asyncio.run(take())


def start_standby(store, pool, take=take_role):
    standby = pool.submit(take, store)
    wait_until(lambda: store.engine.status().counters["waiting"], "the standby waits for the lock")
    return standby


@pytest.mark.parametrize("take", [take_role, take_role_async])
def test_waiter_outlasts_a_reopening(tmp_path, pool, monkeypatch, take):
    monkeypatch.setattr(socket_backend, "REOPENING_S", math.inf)
    with tenure.open(tmp_path / "data", shared=True, keeper=True, config=STABLE) as store:
        held = store.lock("role", ttl=LONG_S).acquire()
        standby = start_standby(store, pool, take)
        resource.prlimit(store.holder_pid, resource.RLIMIT_FSIZE, (0, 0))
        with pytest.raises(TenureError):
            store["doubtful"] = b"x"
        wait_until(lambda: store.increment("writes"), "the member is back", ignoring=TenureError)
        assert not standby.done()
        held.release()
        standby.result(HANG_S)


def test_waiter_gets_member_failed_if_the_member_stays_down(store, pool, monkeypatch):
    monkeypatch.setattr(socket_backend, "REOPENING_S", 0.1)
    store.lock("role", ttl=LONG_S).acquire()
    standby = start_standby(store, pool)
    fail(store)
    error = standby.exception(HANG_S)
    assert (type(error), error.cause) == (MemberFailed, "storage")


def test_waiter_gets_member_failed_even_if_the_failed_holder_drops_its_retry(store, pool, monkeypatch):
    """A holder that is closing drops requests. Its member has failed, so they cannot have taken effect."""
    monkeypatch.setattr(socket_backend, "REOPENING_S", 0.1)
    store.lock("role", ttl=LONG_S).acquire()
    standby = start_standby(store, pool)
    ask = Attachment.ask

    def lose_retries(self, kind, request, *arguments):
        return LOST_REPLY if locks.kind_of(request) == locks.ACQUIRE else ask(self, kind, request, *arguments)

    monkeypatch.setattr(Attachment, "ask", lose_retries)
    fail(store)
    assert type(standby.exception(HANG_S)) is MemberFailed


# With hundreds of waiters, the holder's backlog of connections overflows, and its answers are late.
unanswered = pytest.mark.parametrize("error", [Closed("the backlog is full"), TimeoutError()], ids=["refused", "late"])


def refuse_questions(monkeypatch, errors):
    """Raise the next of `errors` when the standby asks the holder for the cause. Returns an event that this sets."""
    ask_once, has_asked = socket_backend.ask_once, threading.Event()

    def ask_or_raise(*arguments):
        if threading.current_thread() is not threading.main_thread() and (error := next(errors, None)):
            has_asked.set()
            raise error
        return ask_once(*arguments)

    monkeypatch.setattr(socket_backend, "ask_once", ask_or_raise)
    return has_asked


@unanswered
def test_waiter_outlasts_a_reopening_although_it_cannot_ask_for_the_cause(store, pool, is_due, monkeypatch, error):
    monkeypatch.setattr(socket_backend, "REOPENING_S", math.inf)
    held = store.lock("role", ttl=LONG_S).acquire()
    standby = start_standby(store, pool)
    has_asked = refuse_questions(monkeypatch, iter([error]))
    fail(store)
    assert has_asked.wait(HANG_S)
    is_due.return_value = True
    wait_until(lambda: store.increment("writes"), "the member is back", ignoring=TenureError)
    held.release()
    standby.result(HANG_S)


@unanswered
def test_waiter_that_never_learns_the_cause_still_gets_member_failed(store, pool, monkeypatch, error):
    monkeypatch.setattr(socket_backend, "REOPENING_S", 0.1)
    store.lock("role", ttl=LONG_S).acquire()
    standby = start_standby(store, pool)
    refuse_questions(monkeypatch, itertools.repeat(error))
    fail(store)
    assert type(standby.exception(HANG_S)) is MemberFailed


def test_new_caller_does_not_wait_for_the_reopening(store, pool, monkeypatch):
    monkeypatch.setattr(socket_backend, "REOPENING_S", math.inf)
    fail(store)
    assert isinstance(pool.submit(take_role, store).exception(HANG_S), MemberFailed)


def test_waiter_does_not_wait_for_a_member_that_cannot_be_reopened(store, pool, monkeypatch, tmp_path):
    monkeypatch.setattr(socket_backend, "REOPENING_S", math.inf)
    store.lock("role", ttl=LONG_S).acquire()
    standby = start_standby(store, pool)
    (tmp_path / "data").rename(tmp_path / "moved")
    assert standby.exception(HANG_S).cause == "directory_removed"


def leave_locks_during_a_failure(store, names):
    """Return a list that collects the background requests that the failed member refuses."""
    refusals, backend = [], store.lock("any")._options.backend
    send = backend.send_async

    async def send_and_record(request, timeout_s):
        try:
            return await send(request, timeout_s)
        except MemberFailed:
            refusals.append(request)
            raise

    backend.send_async = send_and_record
    with contextlib.ExitStack() as stack:
        for name in names:
            stack.enter_context(store.lock(name, ttl=LONG_S))
        fail(store)
    return refusals


@pytest.mark.parametrize("shared", [False, True], ids=["own", "shared"])
def test_locks_left_during_a_failure_are_released_once_the_member_is_back(tmp_path, is_due, shared):
    names = ("first", "second")
    with tenure.open(tmp_path / "data", shared=shared, config=STABLE, **{"keeper": False} if shared else {}) as store:
        refusals = leave_locks_during_a_failure(store, names)
        wait_until(lambda: len(refusals) >= len(names), "the releases are refused")
        is_due.return_value = True
        wait_until(lambda: not any(store.lock(name).owner() for name in names), ignoring=TenureError)


def test_only_one_release_keeps_asking_a_failed_member(store, monkeypatch):
    monkeypatch.setattr(renewals, "RELEASE_RETRY_S", 0.01)
    names = [f"order/{number}" for number in range(5)]
    refusals = leave_locks_during_a_failure(store, names)
    wait_until(lambda: len(refusals) > 4 * len(names))
    assert sum(refusals.count(request) > 1 for request in set(refusals)) == 1
