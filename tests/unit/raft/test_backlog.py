"""Rule 23: a leader steps down if the newest message acknowledged by a quorum is too old."""

import pytest

from tenure._dev.raft.node import Message

from .members import MS, NOW, append, elect, flush, member

TICK = 100 * MS
TIMEOUT, LIMIT = 10, 100  # ticks
FOR_EVER = 5 * LIMIT


def leading(**options):
    node = member(**{"check_quorum": True, "promise_ns": 900 * MS, "backlog_limit_ns": LIMIT * TICK} | options)
    elect(node)
    flush(node)
    return node


def ticks_as_leader(node, first=1, **sent_at):
    """Count ticks until step-down. `two` and `three` map each tick to the send time that the member acknowledges."""
    for tick in range(first, FOR_EVER):
        now = NOW + tick * TICK
        for id, name in ((2, "two"), (3, "three")):
            stamp = NOW + int(sent_at[name](tick) * TICK)
            node.step(Message("MsgHeartbeatResp", from_=id, to=1, term=node.term, stamp_ns=stamp), now)
        node.tick(now)
        flush(node, now)
        if node.role != "StateLeader":
            return tick
    return FOR_EVER


def half(tick):
    return tick / 2


def test_leader_steps_down_when_acks_lag_too_far():
    assert ticks_as_leader(leading(), two=half, three=half) == 2 * LIMIT + 1


def test_backlog_limit_is_measured_from_the_election():
    assert ticks_as_leader(leading(), two=lambda _: -FOR_EVER, three=lambda _: -FOR_EVER) == LIMIT + 1


def test_a_constant_delay_within_the_limit_is_tolerated():
    assert ticks_as_leader(leading(), two=lambda tick: tick - LIMIT, three=lambda tick: tick - LIMIT) == FOR_EVER


def test_slow_minority_does_not_cause_step_down():
    assert ticks_as_leader(leading(), two=half, three=lambda tick: tick) == FOR_EVER


@pytest.mark.parametrize("options", [{"check_quorum": False}, {"promise_ns": 0}], ids=["no check", "no stamps"])
def test_backlog_check_requires_check_quorum_and_timestamps(options):
    assert ticks_as_leader(leading(**options), two=half, three=half) == FOR_EVER


def test_former_leader_delays_its_next_campaign():
    node = leading()
    now = NOW + ticks_as_leader(node, two=half, three=half) * TICK
    ticks = 0
    while node.role == "StateFollower":
        ticks += 1
        node.tick(now + ticks * TICK)
    assert 3 * TIMEOUT <= ticks < 4 * TIMEOUT


@pytest.mark.parametrize("meanwhile", ["nothing", "another leader", "a commit"])
def test_reelected_leader_ignores_the_backlog_until_its_log_is_committed(meanwhile):
    node, never = leading(), {"two": lambda _: -FOR_EVER, "three": lambda _: -FOR_EVER}
    tick = ticks_as_leader(node, **never)
    now = NOW + tick * TICK
    if meanwhile == "another leader":
        node.step(append(node.term + 1, 10, 1), now)
    elect(node, now)
    flush(node, now)
    if meanwhile == "a commit":
        node.step(Message("MsgAppResp", from_=2, to=1, term=node.term, index=node.entries[-1].index), now)
    ticks = ticks_as_leader(node, tick, **never)
    assert ticks == (FOR_EVER if meanwhile == "nothing" else tick + LIMIT + 1)
