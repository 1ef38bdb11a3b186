"""A seeded campaign in which members install snapshots while writes and reads are pending on them."""

import itertools
import random
import time
from dataclasses import replace
lazy from pathlib import Path

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Load
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import FAILOVER
from tests.harness.waiting import HANG_S, wait_until
lazy from tests.faults.clients import Book

# What is cut: the links from the victim, the links to it, or both.
CUTS = {"mute": (0,), "deaf": (1,), "both": (0, 1)}


def install_snapshot(cluster: ProcessCluster, load: Load, victim: int, cut: str, source: random.Random) -> None:
    """Isolate a member until the others have compacted their logs, and then let it catch up."""
    network, others = cluster.network, cluster.others(victim)
    assert network is not None
    installed = cluster.status(victim)["counters"]["snapshots_installed"]
    links = network.links_of(victim)
    network.cut(*(link for link in links if any(link[side] == victim for side in CUTS[cut])))
    time.sleep(source.uniform(0.02, 0.1))  # calls get into the victim's log or connections, and perhaps further
    network.take_down(*links)
    network.heal()
    needed = max(cluster.status(id)["last"] for id in cluster.members) + 2
    cluster.leader_id(among=others)
    wait_until(lambda: all(cluster.status(id)["first"] > needed for id in others), "the logs are compacted")
    network.bring_up()
    cluster.catch_up(victim)
    load.wait_for_writes(20)
    assert cluster.status(victim)["counters"]["snapshots_installed"] > installed


@pytest.mark.parametrize("reads", [pytest.param("lease", marks=pytest.mark.release), "everywhere"])
def test_history_is_linearizable_while_members_install_snapshots(
    tmp_path: Path, book: Book, seed: int, long: bool, reads: str
) -> None:
    source = random.Random(f"{seed} {reads}")
    config = replace(FAILOVER, snapshot_every=20, reads=reads)
    with ProcessCluster(tmp_path, config=config, network="proxy") as cluster:
        # Each client stays with one member, so that its call is still pending there when the snapshot arrives.
        load = Load(cluster, book, clients=12, seed=seed, impatient=4, answer_s=HANG_S, keys_last_s=0.5, pause_s=0.02)
        for number, client in enumerate(load.clients):
            client.targets = (number % 3 + 1,)
        with load:
            load.wait_for_writes(20)
            for role, cut in [*itertools.product(("leader", "follower"), CUTS)] * (10 if long else 1):
                choices = [cluster.leader_id()] if role == "leader" else cluster.follower_ids()
                install_snapshot(cluster, load, source.choice(choices), cut, source)
        print(f"{check_cluster(cluster, book)} operations; errors: {load.codes()}")
