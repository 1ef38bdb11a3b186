"""The group's time on a follower whose messages were delayed."""

import dataclasses

from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.timing import STABLE, without_sync
from tests.harness.waiting import wait_until

LONG_TICKS = without_sync(dataclasses.replace(STABLE, tick_s=0.25, heartbeat_s=0.25))


def test_follower_does_not_return_a_key_that_expired_on_the_leader():
    with Network() as network, LocalCluster(3, config=LONG_TICKS, network=network) as cluster:
        leader, follower = cluster.leader, cluster.followers[0]
        leader_ms, follower_ms = (store.engine.state_machine.date_ms for store in (leader, follower))
        link = network.directions[leader.engine.member_id, follower.engine.member_id]
        for has_write in (True, False, False):  # with and without an append
            link.delay_s = 0.4
            wait_until(lambda: leader_ms() - follower_ms() > 100)
            if has_write:
                leader.set("key", b"value", ex=0.001)
            due_ms = leader_ms() + 2
            wait_until(lambda until_ms=due_ms: leader_ms() >= until_ms)
            link.hurry()
            assert follower.get("key") is None
            assert follower_ms() >= due_ms
