"""The limits on the time of checkpoints and comparisons."""

import types

import pytest

from tenure.engine._machines import time_shares
from tenure.engine._machines.time_shares import OutOfTime, SnapshotTimeLimit, TimeLimit, TimeShare


@pytest.fixture
def clock(monkeypatch):
    clock = types.SimpleNamespace(wall_s=1000.0, processor_s=0.0)

    def work(seconds):
        clock.wall_s += seconds
        clock.processor_s += seconds

    clock.work = work
    monkeypatch.setattr(time_shares, "monotonic_s", lambda: clock.wall_s)
    monkeypatch.setattr(time_shares, "time", types.SimpleNamespace(thread_time=lambda: clock.processor_s))
    return clock


@pytest.mark.parametrize("cost_s", [0.0003, 0.03])
def test_job_takes_half_a_percent_of_the_time_plus_its_savings(clock, cost_s):
    share, end_s = TimeShare(), clock.wall_s + 100
    while clock.wall_s < end_s:
        clock.wall_s += 0.001
        if clock.wall_s >= share.due_s:
            with share.spending():
                clock.work(cost_s)
    assert 0.5 < clock.processor_s < 0.6


def test_job_that_keeps_failing_is_tried_less_and_less_often(clock):
    share, pauses = TimeShare(), []
    for _ in range(3):
        share.failed()
        pauses.append(share.due_s - clock.wall_s)
    assert pauses == [1, 2, 4]


@pytest.mark.parametrize(("are_calls_waiting", "limit_s"), [(True, 0.035), (False, 0.25)])
def test_job_may_take_longer_while_no_call_waits(clock, are_calls_waiting, limit_s):
    limit = TimeLimit(lambda: are_calls_waiting)
    clock.work(limit_s - 0.001)
    limit.check()
    assert not limit.was_overlooked
    clock.work(0.002)
    with pytest.raises(OutOfTime):
        limit.check()


def test_long_step_without_a_check_is_noticed_afterwards(clock):
    limit = TimeLimit(lambda: True)
    clock.work(0.04)
    assert limit.was_overlooked


def test_long_step_in_the_middle_of_a_job_is_remembered(clock):
    limit = TimeLimit(lambda: False)
    clock.work(0.04)
    limit.check()
    assert (limit.had_long_step, limit.was_overlooked) == (True, False)


def test_step_that_is_known_to_be_long_runs_only_at_a_snapshot(clock):
    SnapshotTimeLimit(1).check(0.1)
    with pytest.raises(OutOfTime):
        TimeLimit(lambda: False).check(0.1)


@pytest.mark.parametrize(("processor_s", "waiting_s"), [(2.1, 0), (0, 10.1)])
def test_job_at_a_snapshot_is_limited_whether_it_computes_or_waits(clock, processor_s, waiting_s):
    limit = SnapshotTimeLimit(2)
    clock.work(0.9 * processor_s)
    clock.wall_s += 0.9 * waiting_s
    limit.check()
    clock.work(0.1 * processor_s)
    clock.wall_s += 0.1 * waiting_s
    with pytest.raises(OutOfTime):
        limit.check()
