"""A host copies its first group's membership to the other groups only once it has caught up in the first group."""

import time
from dataclasses import replace

from tests.harness.frame_tap import FrameTap
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import wait_until


def test_host_that_lags_in_the_first_group_does_not_undo_a_change_in_another() -> None:
    config = replace(SHORT_PROMISES, snapshot_every=50)
    with Network() as network, LocalCluster(3, groups=2, config=config, network=network) as cluster:
        cluster.stop(3)
        address = free_addresses([4])[4]
        cluster.start(4, members={**cluster.addresses, 4: address}, bootstrap=[1, 2, 3])
        cluster.engines[1].add_voter(4, address)
        cluster.engines[1].transfer_leadership(2)
        for number in range(200):
            cluster.stores[2].set(f"key/{number}", b"")
        wait_until(lambda: cluster.engines[2].status().first_index > 50)
        FrameTap(network.directions[2, 3]).drop("snapshot")
        late = cluster.start(3)
        wait_until(lambda: late.leader and late.groups[1].configuration().voters == (1, 2, 3, 4))
        cluster.engines[late.groups[1].leader].groups[1].transfer_leadership(3)
        time.sleep(1.5)  # three times the delay before a host copies its first group's members
        assert late.configuration().voters == (1, 2, 3)
        assert late.groups[1].configuration().voters == (1, 2, 3, 4)
