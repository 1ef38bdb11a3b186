"""All members are restarted one after the other while clients write and read: nothing acknowledged is lost, and no
client waits for longer than one election takes.
"""

from __future__ import annotations

import time
from itertools import pairwise
from pathlib import Path

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book, Load
from tests.faults.health_restart import restart_by_health
from tests.faults.timing import NO_TIMEOUTS, SLOW_FAILOVER
from tests.harness.process_cluster import ProcessCluster
from tests.harness.speed import took_less

TIMEOUT_S = SLOW_FAILOVER.election_timeout_s
ELECTION_S = 2 * TIMEOUT_S + 0.3  # of a leader that hands nothing over: silence, randomised up to twice the timeout


@pytest.mark.speed
@pytest.mark.parametrize("how", ["graceful", "killed"])
def test_a_rolling_restart_under_load(tmp_path: Path, book: Book, seed: int, long: bool, how: str) -> None:
    """Fails when a member comes back without what it acknowledged, or when leadership is lost for longer than it must.

    A graceful stop hands over, so no client waits for an election; a killed leader costs one election and no more.
    """
    with ProcessCluster(tmp_path, config=NO_TIMEOUTS if how == "graceful" else SLOW_FAILOVER) as cluster:
        began_ns = time.monotonic_ns()
        with Load(cluster, book, clients=6, seed=seed) as load:
            for _ in range(3 if long else 1):
                for id in cluster.members:
                    load.wait_for_writes(100)
                    if how == "graceful":
                        cluster.stop(id)
                    else:
                        cluster.kill(id)
                    load.wait_for_writes(50)
                    cluster.start(id)
                    cluster.catch_up(id)
            load.wait_for_writes(100)
        reads = sorted(one.ret_ns for one in book.operations if one.op == "get" and one.status == "ok" and one.ret_ns)
        writes = [ret_ns for _, ret_ns in load.acknowledged()]
        gaps = {
            name: max(later - earlier for earlier, later in pairwise([began_ns, *instants])) / 1e9
            for name, instants in (("reads", reads), ("writes", writes))
        }
        print(f"{how}: longest gap between answers {gaps}, {len(writes)} writes, refusals {load.codes()}")
        check_cluster(cluster, book)
    limit = TIMEOUT_S / 2 if how == "graceful" else ELECTION_S + 1.5  # a client gives a dead member up after 1.5 s
    took_less(max(gaps.values()), limit)


@pytest.mark.speed
@pytest.mark.parametrize("megabytes", [10, pytest.param(200, marks=pytest.mark.release)])
def test_a_rolling_restart_that_waits_only_for_health(tmp_path: Path, megabytes: int) -> None:
    restart_by_health(tmp_path, megabytes)
