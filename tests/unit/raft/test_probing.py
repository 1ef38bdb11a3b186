"""While probing a follower, the leader sends one append at a time and avoids needless resends."""

from tenure._dev.raft.node import Message, RawNode

from .members import MS, NOW, elect, flush, member

BEAT = 10 * MS


def probing(**options: object) -> tuple[RawNode, Message]:
    """Return a new leader and its probe to member 2."""
    leader = member(promise_ns=50 * MS, **options)
    elect(leader)
    (asked,) = [one for one in flush(leader) if one.type == "MsgApp" and one.to == 2]
    assert asked.entries
    return leader, asked


def beat(leader: RawNode, now_ns: int) -> list[Message]:
    """Exchange a heartbeat with member 2, and return the resulting appends."""
    leader.tick(now_ns)
    (heartbeat,) = [one for one in flush(leader, now_ns) if one.type == "MsgHeartbeat" and one.to == 2]
    answer = Message("MsgHeartbeatResp", from_=2, to=1, term=leader.term, stamp_ns=heartbeat.stamp_ns)
    leader.step(answer, now_ns + 1)
    return [one for one in flush(leader, now_ns + 1) if one.type == "MsgApp" and one.to == 2]


def test_probe_is_not_resent_while_the_follower_may_be_syncing() -> None:
    """Heartbeat replies do not wait for the disk, so one such reply does not mean that the probe was lost."""
    leader, asked = probing()
    assert beat(leader, NOW + BEAT) == []
    stored = Message("MsgAppResp", from_=2, to=1, term=leader.term, index=leader.last_index, stamp_ns=asked.stamp_ns)
    leader.step(stored, NOW + BEAT + 2)
    assert leader.commit == leader.last_index
    assert not [one for one in flush(leader) if one.entries]


def test_lost_probe_is_resent_after_two_heartbeats() -> None:
    leader, asked = probing()
    assert beat(leader, NOW + BEAT) == []
    (again,) = beat(leader, NOW + 2 * BEAT)
    assert (again.index, again.entries) == (asked.index, asked.entries)


def test_probe_is_resent_as_soon_as_an_unreachable_follower_replies() -> None:
    leader, asked = probing()
    leader.report_unreachable(2)
    (again,) = beat(leader, NOW + BEAT)
    assert again.entries == asked.entries
