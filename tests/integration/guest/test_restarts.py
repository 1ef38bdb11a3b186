"""The supervisor restarts lasting work after any exception, and tells the operator."""

import asyncio
import contextlib
import itertools
import shutil
import socket
import sys
import threading
from types import SimpleNamespace

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api import problems
from tenure._api.watching import watchers
from tenure._process import restarts
from tenure._process.background import Background, background
from tenure._process.backoff import Backoff
from tenure._process.restarts import Supervisor
from tenure._process.stacks import stack_of
from tenure._remote.group_map import GroupMap
from tenure._remote.observer import Contact
from tenure._services.limits.sender import Sender
from tenure._services.locks import renewals
from tenure._shared.holder import Holder
from tenure._shared.listener import HolderListener
from tenure.engine._network import credentials
from tenure.engine._notices.memory_limit import MemoryMonitor


class Flaky:
    """Work that raises each of `errors` in turn, and then returns."""

    def __init__(self, *errors):
        self.errors, self.calls = list(errors), 0

    def __call__(self):
        self.calls += 1
        if self.errors:
            raise self.errors.pop(0)

    async def awaited(self):
        self()


def fail(monkeypatch, owner, name, times):
    """Make the next calls of a method raise an error that nobody expects. Returns an event for the last of them."""
    method, calls, is_over = getattr(owner, name), itertools.count(1), threading.Event()

    def fail_or_call(*arguments):
        if (call := next(calls)) > times:
            return method(*arguments)
        if call == times:
            is_over.set()
        raise LookupError("sesame")

    monkeypatch.setattr(owner, name, fail_or_call)
    return is_over


def test_backoff_doubles_up_to_its_limit_until_it_is_reset():
    backoff = Backoff(1, 5)
    assert [backoff.next_s() for _ in range(5)] == [1, 2, 4, 5, 5]
    assert max(backoff.next_s() for _ in range(5000)) == 5
    backoff.reset()
    assert (backoff.failures, backoff.next_s(), backoff.failures) == (0, 1, 1)


def test_work_is_repeated_with_growing_pauses_and_each_type_of_error_is_logged_once():
    work, pauses, logged, notices = Flaky(MemoryError(), MemoryError(), OSError(), MemoryError()), [], [], []
    Supervisor("testing", report=notices.append, log=lambda _, error: logged.append(type(error))).run(
        work, pauses.append
    )
    assert (work.calls, logged, len(notices)) == (5, [MemoryError, OSError], 4)
    assert pauses == [0.02, 0.04, 0.08, 0.16]


def test_failure_after_a_recovery_is_logged_again(monkeypatch):
    times, pauses, logged = iter([0, 1, 2 + restarts.RECENT_S]), [], []
    with monkeypatch.context() as patched:
        patched.setattr(restarts, "monotonic_s", lambda: next(times))
        supervisor = Supervisor("testing", log=lambda _, error: logged.append(error.args))
        supervisor.run(Flaky(OSError(1), OSError(2), OSError(3)), pauses.append)
    assert (logged, pauses) == ([(1,), (3,)], [0.02, 0.04, 0.02])


def test_work_that_is_no_longer_needed_ends_quietly(caplog):
    work = Flaky(OSError(), OSError())
    asyncio.run(Supervisor("testing", is_over=lambda: True).run_async(work.awaited))
    assert work.calls == 1
    assert "testing" not in caplog.text


def test_work_is_repeated_although_reporting_its_failure_fails_too():
    def lack_memory(*_):
        raise MemoryError

    work = Flaky(MemoryError())
    Supervisor("testing", report=lack_memory, log=lack_memory).run(work, lack_memory)
    assert work.calls == 2


def test_cancelled_work_is_not_repeated():
    work = Flaky(asyncio.CancelledError())
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(Supervisor("testing").run_async(work.awaited))
    assert work.calls == 1


def test_failing_task_is_reported_as_a_problem_and_its_lock_stays_held(tmp_path, monkeypatch, caplog):
    with tenure.open(tmp_path, config=STABLE) as store, store.lock("nightly", ttl=10 * HANG_S):
        (acquisition,) = (one for one in renewals.renewals().acquisitions.copy() if one.options.name == b"nightly")
        valid_until, has_failed = acquisition.valid_until, fail(monkeypatch, renewals.Renewals, "_scan", 3)
        assert has_failed.wait(HANG_S)
        acquisition.renew_at = 0.0
        wait_until(lambda: acquisition.valid_until > valid_until)
        (problem,) = wait_until(lambda: problems.list_problems(store._backend))
        assert (problem.kind, problem.subject) == ("task_failed", b"renewing locks")
        assert "LookupError" in problem.message
        assert "sesame" not in problem.message
        wait_until(lambda: "renewing locks failed" in caplog.text)
    assert sum("renewing locks failed" in message for message in caplog.messages) == 1


@pytest.mark.parametrize(("owner", "step"), [(MemoryMonitor, "check"), (Holder, "_reconsider")])
def test_failing_thread_is_reported_as_a_notice_and_goes_on(tmp_path, monkeypatch, owner, step):
    with tenure.open(tmp_path, shared=True, keeper=False, config=STABLE) as store:
        engine = store._backend.link()._holder.tenant.engine
        method, is_running_again = getattr(owner, step), threading.Event()

        def fail_once(instance):
            if threading.current_thread().name == "tenure-attached":  # it may still be finishing the handshake
                return method(instance)
            if not any(notice.code == "task_failed" for notice in engine.status().notices):
                raise LookupError
            is_running_again.set()
            return method(instance)

        with monkeypatch.context() as patched:
            patched.setattr(owner, step, fail_once)
            assert is_running_again.wait(HANG_S)
        assert store.increment("count") == 1


@pytest.mark.parametrize("step", ["estimate_bytes", "ChangeReader"])
def test_watch_gets_each_change_once_although_its_reader_fails(tmp_path, monkeypatch, step):
    with tenure.open(tmp_path, config=STABLE) as store:
        method, calls = getattr(watchers, step), itertools.count()

        def fail_twice(*arguments, **named):
            if next(calls) < 2:
                raise MemoryError
            return method(*arguments, **named)

        monkeypatch.setattr(watchers, step, fail_twice)
        with store.watch("") as watch:
            for number in range(4):
                store["key"] = b"%d" % number
                assert watch.next(HANG_S).value == b"%d" % number
        assert next(calls) > 2


def test_counts_of_an_inexact_limit_are_sent_although_their_task_fails(tmp_path, monkeypatch):
    with tenure.open(tmp_path, config=STABLE) as store:
        has_failed = fail(monkeypatch, Sender, "_next_batch", 2)
        assert store.limit("api", 1000, per=86_400, exact=False)
        assert has_failed.wait(HANG_S)
        wait_until(lambda: list(store.keys("tenure:limit:")))


def test_failure_of_many_renewals_is_logged_once(tmp_path, monkeypatch, caplog):
    with tenure.open(tmp_path, config=STABLE) as store, contextlib.ExitStack() as stack:
        for number in range(20):
            stack.enter_context(store.lock(f"export/{number}", ttl=10 * HANG_S + number))  # in 20 batches
        held = {one for one in renewals.renewals().acquisitions.copy() if one.options.name.startswith(b"export/")}
        renew, failed, restarted = renewals.renew, set(), set()

        async def fail_once(batch):
            if not failed.issuperset(batch):
                failed.update(batch)
                raise MemoryError
            await renew(batch)
            restarted.update(batch)

        monkeypatch.setattr(renewals, "renew", fail_once)
        for acquisition in held:
            acquisition.renew_at = 0.0
        wait_until(lambda: len(held & restarted) == 20)
        wait_until(lambda: "renewing locks failed" in caplog.text and not problems.notice_publisher()._log_records)
    assert sum("renewing locks failed" in message for message in caplog.messages) == 1


def test_removed_directory_is_no_failure_of_the_holder(tmp_path, monkeypatch, caplog):
    restore_socket, checks = HolderListener.restore_socket, []

    def count_and_restore(listener):
        checks.append(None)
        restore_socket(listener)

    with tenure.open(tmp_path / "data", shared=True, keeper=False, config=STABLE):
        shutil.rmtree(tmp_path / "data")
        monkeypatch.setattr(HolderListener, "restore_socket", count_and_restore)
        wait_until(lambda: len(checks) >= 2)
    assert "is being restarted" not in caplog.text


def test_new_credentials_reach_the_member_although_a_failure_follows_their_reading(tmp_path, monkeypatch):
    (secret := tmp_path / "secret").touch(0o600)
    secret.write_text(credentials.new_secret())
    monkeypatch.setattr(credentials, "POLL_INTERVAL_S", 0.01)
    loaded, passed, closing = credentials.Credentials(tenure.Config(secret_file=secret)), [], threading.Event()
    secret.write_text(f"{credentials.new_secret()}\n{secret.read_text()}")

    def set_credentials(members, _clients):
        passed.append(members)
        if len(passed) == 1:
            raise MemoryError
        closing.set()
        return True

    core, notices, before = SimpleNamespace(member_id=1, set_credentials=set_credentials), [], loaded.members
    watchdog = threading.Timer(HANG_S, closing.set)
    watchdog.start()
    try:
        loaded.follow(core, SimpleNamespace(closing=closing, rest=closing.wait, report_restart=notices.append))
    finally:
        watchdog.cancel()
    assert (len(passed), len(notices)) == (2, 1)
    assert passed[1] is not before


def test_member_of_another_group_is_still_observed_after_a_failure(tmp_path, monkeypatch):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))  # nothing listens there, so each poll reports a failure
        has_failed = fail(monkeypatch, GroupMap, "_note", 2)
        group_map = GroupMap(
            [{1: unused.getsockname()}], 1, Contact("shop", None, lambda: None, HANG_S, False), tmp_path
        )
        with contextlib.closing(group_map):
            group_map.start()
            assert has_failed.wait(HANG_S)
            assert group_map._has_seen_all.wait(HANG_S)


def test_background_thread_can_be_found_until_its_last_frame_has_returned():
    """Under uWSGI, a caller waits until no such frame is left, since the thread cannot get the GIL afterwards."""

    async def outermost_code():
        return stack_of(sys._getframe())[-1].f_code

    assert background().run(outermost_code) is Background._run_thread.__code__
