"""A member that loses its disk can rejoin, even if its settings list only former members."""

import shutil

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until

import tenure


@pytest.fixture
def cluster():
    with LocalCluster(3, config=FAILOVER) as running:
        running.stores[1]["kept"] = b"1"
        yield running


def lose_disk(cluster, id):
    """Restart a founder with an empty directory. Return its new id once it is a voter."""
    former = cluster.engines[id].member_id
    cluster.stop(id)
    shutil.rmtree(cluster.directory / str(id))
    engine = cluster.start(id)

    def votes():
        group = engine.configuration()
        return engine.member_id in group.voters and not group.joint and {id, former}.isdisjoint(group.voters)

    wait_until(votes)
    assert cluster.stores[id].get("kept") == b"1"
    return engine.member_id


def change(cluster, make, is_made):
    """Retry a membership change, which may have succeeded despite an error during an election."""

    def attempt():
        leader = cluster.leading_engine()
        if not is_made(leader.configuration()):
            make(leader)
        return True

    wait_until(attempt, ignoring=tenure.TenureError)


def test_member_rejoins_after_all_founders_were_replaced(cluster):
    assert [lose_disk(cluster, id) for id in (1, 2, 3)] == [4, 5, 6]
    wait_until(lambda: not any(one.id < 4 for engine in cluster.engines.values() for one in engine.peers()))
    assert lose_disk(cluster, 2) == 7


def test_member_rejoins_after_the_other_founders_moved_to_new_machines(cluster):
    def move(old, new, address):
        cluster.start(new, members={4: cluster.addresses[2], new: address})
        change(cluster, lambda leader: leader.add_voter(new, address), lambda group: new in group.voters)
        change(cluster, lambda leader: leader.remove(old), lambda group: group.member(old) is None)
        cluster.stop(old)

    assert lose_disk(cluster, 2) == 4
    addresses = free_addresses((5, 6))
    move(1, 5, addresses[5])
    move(3, 6, addresses[6])
    assert lose_disk(cluster, 2) == 7


def test_learner_keeps_an_id_adopted_from_a_peer_across_restarts(cluster):
    """The learner must persist the id itself: no leader assigned it, and no peer saw an earlier start."""
    change(cluster, lambda leader: leader.remove(3), lambda group: group.member(3) is None)
    cluster.stop(3)
    shutil.rmtree(cluster.directory / "3")
    change(cluster, lambda leader: leader.add_learner(4, cluster.addresses[3]), lambda group: 4 in group.learners)
    engine = cluster.start(3)
    wait_until(lambda: engine.member_id == 4 and 4 in engine.configuration().learners)
    change(cluster, lambda leader: leader.promote(4), lambda group: 4 in group.voters)
    cluster.stop(3)
    assert cluster.start(3).member_id == 4
    wait_until(lambda: cluster.stores[3].get("kept") == b"1", ignoring=tenure.TenureError)
