"""A leader that does not know yet what a member has sends it one append at a time, and none twice without need."""

from __future__ import annotations

from tenure._dev.raft.node import Message, RawNode

from .members import MS, NOW, elect, flush, member

BEAT = 10 * MS


def probing(**options: object) -> tuple[RawNode, Message]:
    """A new leader, and the append with which it asks member 2 what it has."""
    leader = member(promise_ns=50 * MS, **options)
    elect(leader)
    (asked,) = [one for one in flush(leader) if one.type == "MsgApp" and one.to == 2]
    assert asked.entries
    return leader, asked


def beat(leader: RawNode, now_ns: int) -> list[Message]:
    """A heartbeat to member 2, which is answered; the appends that follow."""
    leader.tick(now_ns)
    (heartbeat,) = [one for one in flush(leader, now_ns) if one.type == "MsgHeartbeat" and one.to == 2]
    answer = Message("MsgHeartbeatResp", from_=2, to=1, term=leader.term, stamp_ns=heartbeat.stamp_ns)
    leader.step(answer, now_ns + 1)
    return [one for one in flush(leader, now_ns + 1) if one.type == "MsgApp" and one.to == 2]


def test_an_append_that_a_disk_has_not_finished_is_not_sent_again() -> None:
    """Heartbeats are answered at once: the answer to a later one says that the append has come, not that it is lost."""
    leader, asked = probing()
    assert beat(leader, NOW + BEAT) == []
    stored = Message("MsgAppResp", from_=2, to=1, term=leader.term, index=leader.last_index, stamp_ns=asked.stamp_ns)
    leader.step(stored, NOW + BEAT + 2)
    assert leader.commit == leader.last_index
    assert not [one for one in flush(leader) if one.entries]


def test_an_append_that_is_lost_is_sent_again() -> None:
    leader, asked = probing()
    assert beat(leader, NOW + BEAT) == []
    (again,) = beat(leader, NOW + 2 * BEAT)
    assert (again.index, again.entries) == (asked.index, asked.entries)


def test_an_append_to_a_member_that_cannot_be_reached_is_sent_again_with_its_next_answer() -> None:
    leader, asked = probing()
    leader.report_unreachable(2)
    (again,) = beat(leader, NOW + BEAT)
    assert again.entries == asked.entries
