"""Tests the event thread, using a fake host."""

import logging

import pytest

from tenure.engine._runtime.events import EventPump
from tenure.engine._runtime.lifecycle import Lifecycle

from .fake_core import FakeCore

ROLE, LOST, FAILED, STALLED, MEMBERS = 1, 2, 3, 4, 5
FOLLOWER, LEADER = 0, 3


@pytest.fixture
def core():
    return FakeCore()


@pytest.fixture
def lifecycle(core):
    lifecycle = Lifecycle(core, 1.0)
    yield lifecycle
    lifecycle.close(graceful=False)


def run_events(core, lifecycle, *events):
    """Process `events` on a stopped host, and return the callbacks that ran."""
    calls = []
    pump = EventPump(core, lifecycle)
    pump.register(lambda: calls.append("first"))
    pump.register(lambda: calls.append("second"))
    core.events.extend(events)
    lifecycle.stopped = True
    pump.run()
    return calls


def test_callbacks_run_in_order_of_registration(core, lifecycle):
    assert run_events(core, lifecycle, (ROLE, LEADER, 2, 1, 0), (LOST, FOLLOWER, 3, 0, 0)) == ["first", "second"]


def test_callbacks_run_once_per_leadership_loss(core, lifecycle):
    events = [(ROLE, LEADER, 2, 1, 0), (LOST, FOLLOWER, 3, 0, 0), (ROLE, FOLLOWER, 3, 0, 0), (ROLE, FOLLOWER, 3, 2, 0)]
    assert run_events(core, lifecycle, *events) == ["first", "second"]


def test_follower_term_changes_run_no_callbacks(core, lifecycle):
    assert run_events(core, lifecycle, (ROLE, FOLLOWER, 2, 3, 0), (ROLE, FOLLOWER, 3, 2, 0)) == []


@pytest.mark.parametrize(
    "end",
    [
        pytest.param([], id="stopped at once"),
        pytest.param([(FAILED, LEADER, 2, 1, 201)], id="failed"),
        pytest.param(
            [(ROLE, LEADER, 4, 1, 0), (LOST, FOLLOWER, 5, 0, 0)], id="lost and won between two looks", marks=[]
        ),
    ],
)
def test_callbacks_run_on_stop_failure_and_reelection(core, lifecycle, end):
    calls = run_events(core, lifecycle, (ROLE, LEADER, 2, 1, 0), *end)
    losses = 2 if len(end) == 2 else 1
    assert calls == ["first", "second"] * losses


def test_callbacks_run_even_if_the_election_event_was_missed(core, lifecycle):
    assert run_events(core, lifecycle, (LOST, FOLLOWER, 3, 0, 0)) == ["first", "second"]


def test_a_callback_that_raises_does_not_stop_the_others(core, lifecycle, caplog):
    pump = EventPump(core, lifecycle)
    calls = []

    def bad():
        raise RuntimeError("mine")

    pump.register(bad)
    pump.register(lambda: calls.append(1))
    core.events.append((LOST, FOLLOWER, 3, 0, 0))
    lifecycle.stopped = True
    pump.run()
    assert calls == [1]
    assert "mine" in caplog.text


def test_callbacks_run_even_if_the_event_handler_raises(core, lifecycle, caplog):
    def follow(kind, code):
        raise RuntimeError("nobody expected that")

    calls = []
    pump = EventPump(core, lifecycle, follow)
    pump.register(lambda: calls.append("lost"))
    core.events.extend([(ROLE, LEADER, 2, 1, 0), (MEMBERS, LEADER, 2, 1, 0), (LOST, FOLLOWER, 3, 0, 0)])
    lifecycle.stopped = True
    pump.run()
    assert calls == ["lost"]
    assert "nobody expected that" in caplog.text


def test_deregistering_twice_removes_only_one_registration(core, lifecycle):
    pump = EventPump(core, lifecycle)
    calls = []

    def fn():
        calls.append(1)

    first = pump.register(fn)
    pump.register(fn)
    first()
    first()
    core.events.append((LOST, FOLLOWER, 3, 0, 0))
    lifecycle.stopped = True
    pump.run()
    assert calls == [1]


def test_callback_can_deregister_a_later_callback(core, lifecycle):
    pump = EventPump(core, lifecycle)
    calls = []
    deregister = []
    pump.register(lambda: [fn() for fn in deregister])
    deregister.append(pump.register(lambda: calls.append("later")))
    core.events.append((LOST, FOLLOWER, 3, 0, 0))
    lifecycle.stopped = True
    pump.run()
    assert calls == []


def test_role_changes_failures_and_stalls_are_logged_with_fields(core, lifecycle, caplog):
    with caplog.at_level(logging.INFO, "tenure.engine"):
        run_events(core, lifecycle, (ROLE, LEADER, 2, 1, 0), (STALLED, LEADER, 2, 1, 0), (FAILED, LEADER, 2, 1, 202))
    records = {record.event: record for record in caplog.records}
    assert (records["role"].term, records["role"].state) == (2, "leader")
    assert records["stalled"].levelno == logging.ERROR
    assert records["failed"].cause == "disk_full"
    assert records["leader_lost"].levelno == logging.WARNING


@pytest.mark.parametrize("has_led", [False, True])
def test_stall_log_mentions_stepping_down_only_on_a_leader(core, lifecycle, caplog, has_led):
    run_events(core, lifecycle, (STALLED, FOLLOWER, 2, 0, int(has_led)))
    assert caplog.records[0].event == "stalled"
    assert ("stepped down as leader" in caplog.text) == has_led


def test_close_is_not_logged_as_a_failure(core, lifecycle, caplog):
    run_events(core, lifecycle, (FAILED, FOLLOWER, 2, 1, 102))
    assert caplog.records == []
