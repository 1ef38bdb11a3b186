"""`lease_withdraw` must revoke dependent leases in the same step in which the member loses leadership."""

from typing import Any

import pytest

from tenure._core.lease import Lease
from tenure._dev.raft.node import Message, RawNode

from .members import MS, NOW, VOTERS, elect, flush, member

FAR = NOW + 3_600_000 * MS


def leader(**options: Any) -> tuple[RawNode, Lease]:
    """A leader, and a valid lease that depends on it."""
    node = member(lease=Lease(), **options)
    elect(node)
    flush(node)
    lease = Lease()
    node.add_dependent(lease)
    assert lease.extend(FAR, lease.generation)
    return node, lease


def test_higher_term_revokes_dependent_lease_before_replying() -> None:
    node, lease = leader()
    generation = lease.generation
    node.step(Message("MsgApp", from_=2, to=1, term=node.term + 1, index=10, log_term=1), NOW)
    assert not lease.valid_at(NOW)
    assert not lease.extend(FAR, generation)  # the old generation is now stale (H20)


def test_transfer_revokes_dependent_lease_before_sending_timeout_now() -> None:
    node, lease = leader(promise_ns=900 * MS)
    reply = {"from_": 2, "to": 1, "term": node.term, "index": node.last_index}
    node.step(Message("MsgAppResp", **reply), NOW)
    node.transfer(2, NOW)
    assert node.has_ready()
    assert not lease.valid_at(NOW)


def test_dependent_lease_added_to_a_follower_is_revoked_immediately() -> None:
    node = member(lease=Lease())
    lease = Lease()
    lease.extend(FAR, lease.generation)
    node.add_dependent(lease)
    assert not lease.valid_at(NOW)


def test_unregistered_lease_is_no_longer_revoked() -> None:
    node, lease = leader()
    node.add_dependent(lease)
    node.drop_dependent(lease)  # one of two registrations
    node.step_down(NOW)
    assert not lease.valid_at(NOW)
    node.drop_dependent(lease)
    node.drop_dependent(lease)  # no-op
    lease.extend(FAR, lease.generation)
    del node
    assert lease.valid_at(NOW)


def test_destroying_the_node_closes_dependent_leases() -> None:
    node, lease = leader()
    del node
    assert lease.generation == 0


def test_step_down_is_safe_after_a_dependent_lease_is_deleted() -> None:
    node, lease = leader()
    del lease
    node.step_down(NOW)
    assert node.role == "StateFollower"


@pytest.mark.parametrize("others", [0, 1, 5])
def test_step_down_revokes_all_dependent_leases(others: int) -> None:
    node, lease = leader(voters=VOTERS)
    more = [Lease() for _ in range(others)]
    for one in more:
        node.add_dependent(one)
        one.extend(FAR, one.generation)
    node.step_down(NOW)
    assert not any(one.valid_at(NOW) for one in (lease, *more))


def test_lease_added_during_transfer_is_revoked_immediately() -> None:
    node, _ = leader(promise_ns=900 * MS)
    node.step(Message("MsgAppResp", from_=2, to=1, term=node.term, index=node.last_index), NOW)
    node.transfer(2, NOW)
    lease = Lease()
    assert lease.extend(FAR, lease.generation)
    node.add_dependent(lease)
    assert node.role == "StateLeader"
    assert not lease.valid_at(NOW)
