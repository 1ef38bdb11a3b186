"""A member that was removed from the first group is needed until the host's other groups have followed."""

import logging
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.frame_tap import FrameTap
from tests.harness.network import Network
from tests.harness.waiting import wait_until

from tenure.coordinator import ShardedCoordinator
from tenure.engine import State
from tenure.engine._membership import other_groups

from .hosts import new_address, notices, wait_for_notice, wait_for_voters

KEYS = [f"key-{number}" for number in range(30)]


@pytest.fixture
def network():
    with Network() as network:
        yield network


@pytest.fixture
def patient(monkeypatch):
    """Keep a slow machine from ending the wait of a member that removes itself."""
    monkeypatch.setattr(other_groups, "MAX_LEAVING_WAIT_NS", 60_000_000_000)


def lead_other_groups(cluster, id):
    for number, group in enumerate(cluster.engines[id].groups[1:], 1):
        if (leader := wait_until(lambda group=group: group.leader)) != id:
            cluster.engines[leader].groups[number].transfer_leadership(id)
        wait_until(lambda group=group: group.state is State.LEADER)


def drop_first_group(network, sender, receiver):
    tap = FrameTap(network.directions[sender, receiver])
    tap.change = lambda frame: [] if frame.name.startswith("Msg") and frame.group == 0 else [frame]
    return tap


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("groups", [1, 3])
def test_single_member_moves_to_another_machine_and_is_killed_at_once(make_hosts, groups):
    hosts = make_hosts(1, groups=groups)
    old, address = hosts.cluster.engines[1], new_address()
    for key in KEYS:
        ShardedCoordinator.over(old).kv.set(key, b"value")
    new = hosts.start("new", 2, hosts.cluster.addresses | {2: address}, bootstrap=[1])
    old.add_voter(2, address, timeout=60)
    old.remove(1, timeout=60)
    hosts.cluster.kill(1)
    assert [ShardedCoordinator.over(new).kv.get(key, timeout=30) for key in KEYS] == [b"value"] * len(KEYS)


def test_follower_that_leads_the_other_groups_is_killed_as_soon_as_its_removal_returns(make_hosts):
    cluster = make_hosts(2, groups=3).cluster
    lead_other_groups(cluster, 2)
    cluster.engines[1].remove(2, timeout=60)
    cluster.kill(2)
    assert [group.configuration().voters for group in cluster.engines[1].groups] == [(1,)] * 3


def test_member_that_missed_its_removal_hands_over_the_groups_that_it_leads(network, make_hosts):
    cluster = make_hosts(3, groups=2, network=network).cluster
    lead_other_groups(cluster, 3)
    drop_first_group(network, 1, 3)
    cluster.engines[1].remove(3, timeout=60)
    assert cluster.engines[1].groups[1].configuration().voters == (1, 2)
    assert cluster.engines[3].configuration().voters == (1, 2, 3)


def test_removal_returns_once_a_group_has_copied_it_together_with_the_next(network, make_hosts, caplog):
    cluster = make_hosts(5, groups=2, network=network).cluster
    lead_other_groups(cluster, 2)
    tap, leader = drop_first_group(network, 1, 2), cluster.engines[1]
    with caplog.at_level(logging.WARNING, "tenure.engine"), ThreadPoolExecutor(2) as pool:
        removals = []
        for id, remaining in ((5, (1, 2, 3, 4)), (4, (1, 2, 3))):
            removals.append(pool.submit(leader.remove, id, timeout=40))
            wait_until(lambda to=remaining: (found := leader.configuration()).voters == to and not found.joint)
        tap.drop()
        assert all(5 not in removal.result().voters for removal in removals)
    assert leader.groups[1].configuration().voters == (1, 2, 3)
    assert not [record for record in caplog.records if getattr(record, "event", None) == "groups_lag"]


@pytest.mark.parametrize("removed", [1, 2], ids=["leader", "follower"])
def test_removal_that_a_group_cannot_follow_returns_and_names_the_group(network, make_hosts, caplog, removed):
    cluster = make_hosts(2, groups=3, network=network).cluster
    lead_other_groups(cluster, 1)
    tap = FrameTap(network.directions[1, 2])
    tap.change = lambda frame: [] if (frame.name, frame.group) == ("MsgApp", 2) else [frame]
    with caplog.at_level(logging.WARNING, "tenure.engine"):
        assert cluster.engines[1].remove(removed, timeout=3).voters == (3 - removed,)
    (record,) = (record for record in caplog.records if getattr(record, "event", None) == "groups_lag")
    assert 2 in record.groups
    assert f"keep member {removed} running" in record.getMessage()
    assert "keep it running" in wait_for_notice(cluster.engines[removed], "removed", "2: ")
    assert "stop it" not in notices(cluster.engines[removed], "removed")

    tap.drop()
    wait_for_notice(cluster.engines[removed], "removed", "stop it")
    cluster.kill(removed)
    wait_for_voters(cluster.engines[3 - removed], 3 - removed)
