"""An engine shuts down once, however many callers close it and however they do."""

import contextlib
import linecache
import math
import os
import random
import signal
import sys
import threading
import time

import pytest
from tests.harness.waiting import HANG_S, wait_until

from tenure.engine._runtime import lifecycle as module
from tenure.engine._runtime.lifecycle import Lifecycle
from tenure.errors import Closed, InvalidArgument, Timeout

from .fake_core import FakeCore

FOR_EVER_S = 3600.0


def test_closing_twice_stops_the_host_once():
    core = FakeCore()
    lifecycle = Lifecycle(core, HANG_S)
    lifecycle.check()
    lifecycle.close()
    lifecycle.close()
    assert len(core.closed_with) == 1
    assert lifecycle.ended
    with pytest.raises(Closed):
        lifecycle.check()


def test_concurrent_closes_all_return_after_the_one_shutdown():
    core = FakeCore(close_takes_s=0.2)
    lifecycle = Lifecycle(core, HANG_S)
    returned = []

    def close():
        lifecycle.close()
        returned.append(lifecycle.ended)

    threads = [threading.Thread(target=close) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(HANG_S)
    assert returned == [True] * 8
    assert len(core.closed_with) == 1


def test_a_timeout_that_runs_out_makes_the_end_come_at_once():
    core = FakeCore(close_takes_s=FOR_EVER_S)
    lifecycle = Lifecycle(core, FOR_EVER_S)
    lifecycle.close(timeout=0.05)
    assert lifecycle.ended
    assert core.hurried.is_set()


def test_a_second_closer_may_hasten_the_first():
    core = FakeCore(close_takes_s=FOR_EVER_S)
    lifecycle = Lifecycle(core, FOR_EVER_S)
    first = threading.Thread(target=lifecycle.close)
    first.start()
    wait_until(lambda: core.closed_with)
    lifecycle.close(graceful=False)
    first.join(HANG_S)
    assert not first.is_alive()


def test_the_grace_given_reaches_the_host():
    core = FakeCore()
    began_ns = time.monotonic_ns()
    Lifecycle(core, 900.0).close(timeout=400.0)
    ((at_once, limit_ns),) = core.closed_with
    assert not at_once
    assert 0 <= 400 * 10**9 - limit_ns <= time.monotonic_ns() - began_ns + 1000


def test_a_host_that_does_not_stop_is_reported(monkeypatch):
    monkeypatch.setattr(module, "LAST_CALL_S", 0.2)
    core = FakeCore()
    release = threading.Event()
    core.close = lambda *_: release.wait(HANG_S)
    lifecycle = Lifecycle(core, 0.05)
    with pytest.raises(Timeout):
        lifecycle.close()
    release.set()
    wait_until(lambda: lifecycle.ended)
    lifecycle.close()


def test_ctrl_c_while_closing_makes_the_end_come_at_once(monkeypatch):
    core = FakeCore(close_takes_s=FOR_EVER_S)
    lifecycle = Lifecycle(core, FOR_EVER_S)
    wait = lifecycle._ended.wait
    monkeypatch.setattr(lifecycle._ended, "wait", lambda timeout: (_ for _ in ()).throw(KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        lifecycle.close()
    assert wait(HANG_S)
    assert core.hurried.is_set() or core.closed_with[0][0]


class CtrlC:
    """Raises KeyboardInterrupt at one line of the functions named, where a signal may come as well as anywhere else."""

    def __init__(self, at, *names):
        self.left, self.names = at, names

    def __enter__(self):
        sys.settrace(self.look)
        return self

    def __exit__(self, *exc_info):
        sys.settrace(None)

    def look(self, frame, event, _):
        if frame.f_code.co_filename != module.__file__ or frame.f_code.co_name not in self.names:
            return None
        line = linecache.getline(frame.f_code.co_filename, frame.f_lineno).strip()
        # between the end of a `with` block and the release of its lock the interpreter checks for no signal
        if event == "line" and not line.startswith("with "):
            self.left -= 1
            if self.left == 0:
                raise KeyboardInterrupt
        return self.look


@pytest.mark.parametrize("at", range(1, 30))
def test_ctrl_c_at_any_line_of_a_close_does_not_keep_the_next_one_from_ending(at):
    core = FakeCore()
    lifecycle = Lifecycle(core, HANG_S)
    with contextlib.suppress(KeyboardInterrupt), CtrlC(at, "close", "begin"):
        lifecycle.close()
    lifecycle.close()
    assert lifecycle.ended
    assert len(core.closed_with) == 1


@pytest.mark.system
def test_a_signal_handler_may_close_what_its_thread_is_closing_wherever_it_is():
    closing = []

    def handler(*_):
        for lifecycle in closing:
            lifecycle.close()

    before = signal.signal(signal.SIGALRM, handler)
    try:
        for _ in range(5000):
            lifecycle = Lifecycle(FakeCore(), HANG_S)
            closing.append(lifecycle)
            signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-6, 3e-4))
            lifecycle.close()
            closing.clear()
            assert lifecycle.ended
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


@pytest.mark.parametrize("limit_s", [math.inf, 1e300, 1e10])
def test_a_limit_may_be_as_large_as_one_likes(limit_s):
    core = FakeCore(close_takes_s=0.05)
    Lifecycle(core, HANG_S).close(timeout=limit_s)
    ((at_once, limit_ns),) = core.closed_with
    assert not at_once
    assert limit_ns > 1_000_000_000
    assert not core.hurried.is_set()


def test_a_limit_that_is_no_number_is_refused_and_ends_nothing():
    core = FakeCore()
    lifecycle = Lifecycle(core, HANG_S)
    with pytest.raises(InvalidArgument, match="timeout"):
        lifecycle.close(timeout=math.nan)
    lifecycle.check()
    lifecycle.close()


def test_a_host_is_stopped_even_if_the_drain_check_raises():
    core = FakeCore()
    lifecycle = Lifecycle(core, HANG_S)
    lifecycle.before_stop(lambda: 1 / 0)
    lifecycle.close()
    assert len(core.closed_with) == 1


def test_a_graceful_end_waits_for_what_was_accepted():
    core = FakeCore()
    lifecycle = Lifecycle(core, HANG_S)
    looks = []
    lifecycle.before_stop(lambda: len(looks) > 3 or looks.append(core.closed_with[:]))
    lifecycle.close()
    assert looks == [[]] * 4


def test_an_end_at_once_does_not():
    core = FakeCore()
    lifecycle = Lifecycle(core, FOR_EVER_S)
    lifecycle.before_stop(lambda: False)
    lifecycle.close(graceful=False)
    assert lifecycle.ended


def test_a_pump_that_closes_its_own_engine_does_not_wait_for_itself():
    core = FakeCore()
    lifecycle = Lifecycle(core, HANG_S)
    went_on = threading.Event()

    def body():
        lifecycle.close()
        went_on.set()

    lifecycle.pump("pump", body)
    assert went_on.wait(HANG_S)
    lifecycle.close()
    assert lifecycle.ended


def test_tasks_of_the_end_run_even_when_one_fails_or_comes_late():
    lifecycle = Lifecycle(FakeCore(), HANG_S)
    ran = []
    lifecycle.at_end(lambda: 1 / 0)
    lifecycle.at_end(lambda: ran.append("early"))
    lifecycle.close()
    lifecycle.at_end(lambda: ran.append("late"))
    assert ran == ["early", "late"]


def test_what_was_left_open_is_closed_at_exit_side_by_side():
    cores, all_are_closing = [FakeCore() for _ in range(4)], threading.Barrier(4, timeout=HANG_S)
    for core in cores:
        core.close = lambda *_: all_are_closing.wait()
    lifecycles = [Lifecycle(core, HANG_S) for core in cores]
    module.close_what_is_open()
    assert all(lifecycle.ended for lifecycle in lifecycles)
    assert not all_are_closing.broken


def test_a_forked_child_ends_nothing():
    core = FakeCore()
    lifecycle = Lifecycle(core, HANG_S)
    child = os.fork()
    if child == 0:  # pragma: no cover - in the child
        lifecycle.close()
        lifecycle.abandon()
        module.close_what_is_open()
        os._exit(0 if not core.closed_with and lifecycle.forked else 1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
    lifecycle.check()
    lifecycle.close()


class NeverBegins:
    """A thread that cannot start, as where a signal handler holds what `threading` needs."""

    def __init__(self, *_):
        pass

    def start(self):
        pass


@pytest.mark.parametrize(("limit_s", "ends_it"), [(0.0, False), (0.1, False), (1.0, True)])
def test_a_caller_ends_the_host_itself_only_where_no_thread_begins(monkeypatch, limit_s, ends_it):
    """Fails when a short limit has the caller wait for a disk without any limit, or when nothing stops the host."""
    monkeypatch.setattr(module, "new_thread", NeverBegins)
    core = FakeCore()
    lifecycle = Lifecycle(core, HANG_S)
    if ends_it:
        lifecycle.close(timeout=limit_s)
    else:
        with pytest.raises(Timeout):
            lifecycle.close(timeout=limit_s)
    assert bool(core.closed_with) is lifecycle.ended is ends_it


def test_the_host_leaves_time_for_a_last_step_that_needs_it():
    core = FakeCore()
    lifecycle, until_s = Lifecycle(core, HANG_S), []
    thread = lifecycle.pump("apply", lambda: None)
    thread.join(HANG_S)
    lifecycle.last_step(thread, lambda left_s: until_s.append(left_s()), needs_reserve=True)
    lifecycle.close()
    assert core.closed_with[0][1] <= (HANG_S - module.LONGEST_RESERVE_S) * 1e9
    assert until_s
