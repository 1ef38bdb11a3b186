"""Founders learn from each other the addresses that their settings lack."""

from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import wait_until

from .hosts import Hosts, members_of


def test_founders_that_list_only_the_first_find_each_other():
    with LocalCluster(3, config=SHORT_PROMISES, is_elected=False) as cluster, Hosts(cluster) as hosts:
        cluster.stop_all()
        everyone = cluster.addresses
        engines = [
            hosts.start(f"seeded-{id}", id, {1: everyone[1], id: everyone[id]}, bootstrap=(1, 2, 3)) for id in everyone
        ]
        wait_until(lambda: all(engine.leader and members_of(engine) == everyone for engine in engines))
