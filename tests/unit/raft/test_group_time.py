"""The group's time: it runs with the leader's clock, outlives the leader, and wall clocks only begin it."""

from __future__ import annotations

import pytest

from tenure._dev.raft.node import Message, RawNode

from .members import MS, NOW, elect, flush, member

SECOND = 1000 * MS
HOUR = 3600 * SECOND
WALL = 1_700_000_000 * SECOND
AHEAD = 12 * HOUR  # of the group's time, before this member's clock


def heartbeat(time_ns: int, *, term: int = 2, sender: int = 2) -> Message:
    return Message("MsgHeartbeat", from_=sender, to=1, term=term, time_ns=time_ns)


def vote(sender: int, wall_ns: int, *, term: int) -> Message:
    return Message("MsgVoteResp", from_=sender, to=1, term=term, wall_ns=wall_ns)


def leader(*walls: int, own: int = WALL) -> RawNode:
    """Elected by members whose wall clocks say this; it has heard nothing of the group's time."""
    node = member(voters=(1, 2, 3, 4, 5)) if len(walls) > 2 else member()
    node.tell_wall(own, NOW)
    node.campaign(NOW)
    flush(node)
    for sender, wall_ns in enumerate(walls, 2):
        node.step(vote(sender, wall_ns, term=node.term), NOW)
    assert node.role == "StateLeader"
    return node


def test_a_follower_carries_on_what_its_leader_told() -> None:
    node = member()
    assert node.time_ns(NOW) == 0, "it claims a time that nobody told"
    node.step(heartbeat(NOW + AHEAD), NOW)
    assert node.time_ns(NOW + 5 * SECOND) == NOW + AHEAD + 5 * SECOND


def test_a_new_leader_goes_on_whatever_wall_clocks_say() -> None:
    node = member()
    node.step(heartbeat(NOW + AHEAD), NOW)
    node.tell_wall(WALL + HOUR, NOW)
    elect(node)
    node.begin_time(0, 0, NOW)
    assert node.time_ns(NOW + SECOND) == NOW + AHEAD + SECOND
    sent = [each.time_ns for each in flush(node) if each.type == "MsgApp"] or [0]
    node.tick(NOW + 100 * MS)
    sent = [each.time_ns for each in flush(node, NOW + 100 * MS) if each.type == "MsgHeartbeat"]
    assert sent == [NOW + AHEAD + 100 * MS] * 2


def test_a_leader_that_has_heard_nothing_takes_the_median_of_the_voters() -> None:
    """Fails when one clock that is an hour ahead, its own or another's, begins the group's time."""
    assert leader(WALL + HOUR).median_wall_ns(NOW) == WALL, "of two the earlier"
    node = leader(WALL - HOUR, WALL + 3 * MS, WALL + HOUR, own=WALL + 2 * HOUR)
    node.begin_time(0, 0, NOW)
    assert node.time_ns(NOW) == WALL + 3 * MS


def test_a_leader_that_has_heard_nothing_believes_its_voters_before_any_wall_clock() -> None:
    node = member()
    node.tell_wall(WALL + HOUR, NOW)
    node.campaign(NOW)
    flush(node)
    node.step(Message("MsgVoteResp", from_=2, to=1, term=node.term, wall_ns=WALL + HOUR, time_ns=NOW + AHEAD), NOW)
    assert node.role == "StateLeader"
    node.begin_time(0, 0, NOW)
    assert node.time_ns(NOW) == NOW + AHEAD


def test_the_offset_of_the_date_is_no_part_of_the_time() -> None:
    node = leader(WALL)
    node.begin_time(7 * HOUR, 0, NOW)
    assert node.time_ns(NOW) == WALL - 7 * HOUR


def test_a_leader_never_begins_before_the_time_that_the_log_has_reached() -> None:
    node = leader(WALL)
    node.begin_time(0, WALL + HOUR, NOW)
    assert node.time_ns(NOW) == WALL + HOUR


def test_no_median_without_a_majority() -> None:
    node = member()
    node.tell_wall(WALL, NOW)
    assert node.median_wall_ns(NOW) == 0
    node.step(vote(2, WALL - 4, term=1), NOW)
    assert node.median_wall_ns(NOW) == WALL - 4
    assert node.median_wall_ns(NOW + 11 * SECOND) == 0, "what was said long ago still counts"


def test_a_message_that_waited_while_its_receiver_was_paused_does_not_set_the_time_back() -> None:
    """After 8 s in a socket it may do so by what two clocks can drift apart in 8 s: two sevenths and a little."""
    node = member(rate_numerator=1, rate_denominator=8)
    node.step(heartbeat(NOW + AHEAD), NOW)
    woken = NOW + 8 * SECOND
    node.step(heartbeat(NOW + AHEAD + 100 * MS), woken)
    late = woken + AHEAD - node.time_ns(woken)
    assert 0 < late < 8 * SECOND * 2 // 7 + 10 * MS


def test_the_time_follows_a_leader_whose_clock_is_slower() -> None:
    node = member(rate_numerator=1, rate_denominator=8)
    for step in range(100):
        now_ns = NOW + step * 100 * MS
        node.step(heartbeat(NOW + AHEAD + step * 95 * MS), now_ns)
        assert node.time_ns(now_ns) == NOW + AHEAD + step * 95 * MS


def test_another_leader_is_believed_at_once() -> None:
    node = member()
    node.step(heartbeat(NOW + AHEAD), NOW)
    node.step(heartbeat(NOW + AHEAD - HOUR, term=3, sender=3), NOW + MS)
    assert node.time_ns(NOW + MS) == NOW + AHEAD - HOUR


def test_a_leader_that_does_not_tell_the_time_changes_nothing() -> None:
    """It is of an older build, or has not applied yet what it inherited."""
    node = member()
    node.step(heartbeat(NOW + AHEAD), NOW)
    node.step(heartbeat(0, term=3, sender=3), NOW + MS)
    assert node.time_ns(NOW + MS) == NOW + AHEAD + MS


@pytest.mark.parametrize("time_ns", [-1, 2**63 - 1])
def test_an_impossible_time_is_passed_over(time_ns: int) -> None:
    node = member()
    node.step(heartbeat(time_ns), NOW)
    assert node.time_ns(NOW) == 0


def test_without_a_clock_there_is_no_time() -> None:
    node = member()
    node.step(heartbeat(NOW + AHEAD), 0)
    assert node.time_ns(0) == 0
    node.step(heartbeat(NOW + AHEAD), NOW)
    assert node.time_ns(0) == 0


def test_a_restarted_process_knows_what_the_one_before_it_knew() -> None:
    node = member()
    node.restore_time(AHEAD)
    node.tell_wall(WALL, NOW)
    elect(node)
    node.begin_time(0, 0, NOW)
    assert node.time_ns(NOW) == NOW + AHEAD
