"""Rule 12: a member uses its own clock to bound how stale its state is."""

from typing import Any

import pytest

from tenure._core.lease import Lease
from tenure._dev.raft.node import HardState, Message, RawNode

from .members import MS, NOW, append, elect, finish, flush, member

SECOND = 1000 * MS
PROMISE = 900 * MS
GROUP = 99
PROCESS, EARLIER_PROCESS = 71, 70
READING = 7 * SECOND  # a follower's timestamp, unrelated to the leader's clock
OWN_ENTRY = 11


def started(**options: Any) -> RawNode:
    return member(found_by_all=True, nonce=PROCESS, hard_state=HardState(term=1, group_nonce=GROUP), **options)


def heartbeat(**fields: Any) -> Message:
    return Message("MsgHeartbeat", from_=2, to=1, term=1, nonce=GROUP, stamp_ns=1, **{"instance": PROCESS, **fields})


def leader(*, leases: bool, committed: bool = True, **options: Any) -> RawNode:
    """Elect member 1 at NOW. With leases, member 2's promise also starts at NOW."""
    node = started(lease=Lease(), promise_ns=PROMISE if leases else 0, **options)
    elect(node)
    flush(node)
    if committed:
        reply(node, 2, NOW, "MsgAppResp", index=OWN_ENTRY, promised_ns=PROMISE)
    return node


def reply(node: RawNode, sender: int, now_ns: int, kind: str = "MsgHeartbeatResp", **fields: Any) -> None:
    fields = {"stamp_ns": NOW, "instance": PROCESS, **fields}
    node.step(Message(kind, from_=sender, to=1, term=node.term, nonce=GROUP, **fields), now_ns)
    flush(node, now_ns)


def next_heartbeat(node: RawNode, now_ns: int) -> Message:
    """Return the next heartbeat to member 3."""
    node.tick(now_ns)
    (message,) = (one for one in flush(node, now_ns) if one.to == 3 and one.type == "MsgHeartbeat")
    return message


# ---- the follower


def test_heartbeat_reply_includes_timestamp_and_process_nonce() -> None:
    node = started()
    node.step(heartbeat(), NOW)
    (answer,) = flush(node)
    assert (answer.peer_clock_ns, answer.instance) == (NOW, PROCESS)
    assert node.fresh_ns() == 0, "hearing a leader proves nothing"


def test_freshness_uses_the_echoed_timestamp_not_the_arrival_time() -> None:
    node = started()
    node.step(heartbeat(fresh_ns=NOW, fresh_index=10), NOW + 60 * SECOND)
    assert node.fresh_ns() == NOW
    node.step(heartbeat(fresh_ns=NOW - SECOND, fresh_index=10), NOW + 61 * SECOND)
    assert node.fresh_ns() == NOW


def test_freshness_advances_only_after_the_index_is_applied() -> None:
    node = started()
    node.step(append(1, 10, 1, 1, commit=11, nonce=GROUP, instance=PROCESS, fresh_ns=NOW, fresh_index=11), NOW)
    ready = node.ready()
    assert node.fresh_ns() == 0
    finish(node, ready)
    assert node.fresh_ns() == NOW


def test_freshness_advances_on_a_constantly_lagging_follower() -> None:
    node = started()
    for index in range(10, 40):
        now_ns = NOW + index * MS
        told = {"instance": PROCESS, "fresh_ns": now_ns, "fresh_index": index + 4}
        node.step(append(1, index, 1, 1, commit=index + 1, nonce=GROUP, **told), now_ns)
        flush(node, now_ns)
    assert NOW + 30 * MS <= node.fresh_ns() <= NOW + 36 * MS


@pytest.mark.parametrize(("instance", "reading"), [(EARLIER_PROCESS, NOW), (PROCESS, NOW + 1)])
def test_timestamp_from_another_process_or_the_future_is_ignored(instance: int, reading: int) -> None:
    node = started()
    node.step(heartbeat(instance=instance, fresh_ns=reading, fresh_index=10), NOW)
    assert node.fresh_ns() == 0


# ---- the leader


def test_leader_with_a_lease_echoes_the_timestamp_in_its_next_message() -> None:
    node = leader(leases=True)
    reply(node, 3, NOW + MS, peer_clock_ns=READING)
    told = next_heartbeat(node, NOW + 2 * MS)
    assert (told.instance, told.fresh_ns, told.fresh_index) == (PROCESS, READING, OWN_ENTRY)
    assert node.fresh_ns() == NOW + 2 * MS


@pytest.mark.parametrize("leases", [True, False])
def test_leader_without_a_lease_echoes_only_after_a_later_quorum_ack(leases: bool) -> None:
    node = leader(leases=leases)
    arrived = NOW + 2 * SECOND  # the lease has ended
    reply(node, 3, arrived, peer_clock_ns=READING)
    reply(node, 2, arrived + MS, stamp_ns=arrived)  # may predate the arrival of READING
    assert next_heartbeat(node, arrived + 2 * MS).fresh_ns == 0
    assert node.fresh_ns() < arrived
    reply(node, 2, arrived + 3 * MS, stamp_ns=arrived + 2 * MS)
    assert next_heartbeat(node, arrived + 4 * MS).fresh_ns == READING


@pytest.mark.parametrize(
    "group", [{"voters": (1, 2), "learners": (3,)}, {"outgoing": (1, 2)}], ids=["learner", "joint"]
)
def test_timestamp_is_not_echoed_without_a_quorum(group: dict[str, Any]) -> None:
    node = leader(leases=False, **group)
    reply(node, 3, NOW + MS, peer_clock_ns=READING)
    reply(node, 3, NOW + 3 * MS, stamp_ns=NOW + 2 * MS)
    assert next_heartbeat(node, NOW + 4 * MS).fresh_ns == 0
    reply(node, 2, NOW + 5 * MS, stamp_ns=NOW + 2 * MS)
    assert next_heartbeat(node, NOW + 6 * MS).fresh_ns == READING


def test_new_leader_echoes_no_timestamp_before_its_first_commit() -> None:
    node = leader(leases=False, committed=False)
    reply(node, 3, NOW + MS, peer_clock_ns=READING)
    reply(node, 2, NOW + 3 * MS, stamp_ns=NOW + 2 * MS)
    assert (next_heartbeat(node, NOW + 4 * MS).fresh_ns, node.fresh_ns()) == (0, 0)


def test_lower_timestamp_is_accepted_after_follower_reboot() -> None:
    node = leader(leases=True)
    reply(node, 3, NOW + MS, instance=EARLIER_PROCESS, peer_clock_ns=100 * READING)
    reply(node, 3, NOW + 2 * MS, peer_clock_ns=READING)
    told = next_heartbeat(node, NOW + 3 * MS)
    assert (told.instance, told.fresh_ns) == (PROCESS, READING)


def test_a_sole_voter_without_leases_stays_fresh() -> None:
    node = leader(leases=False, committed=False, voters=(1,))
    node.tick(NOW + SECOND)
    assert node.fresh_ns() == NOW + SECOND
