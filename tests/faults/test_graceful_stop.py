"""A leader transfers leadership before a graceful stop, and answers every pending call."""

import math
import time
from itertools import pairwise
from pathlib import Path

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book, Load
from tests.faults.timing import NO_TIMEOUTS
from tests.harness.process_cluster import ProcessCluster
from tests.harness.speed import took_less
from tests.harness.waiting import HANG_S


@pytest.mark.long
@pytest.mark.speed
def test_graceful_stop_transfers_leadership(tmp_path: Path, book: Book, seed: int, long: bool) -> None:
    """The new leader must not have to wait for an election timeout or for promises to expire.

    `cluster.stop` checks the exit status, which reports an error if any call went unanswered.
    """
    gaps = []
    with ProcessCluster(tmp_path, config=NO_TIMEOUTS) as cluster:
        with Load(cluster, book, clients=6, seed=seed, answer_s=HANG_S) as load:
            for _ in range(20 if long else 3):
                load.wait_for_writes(100)
                leader = cluster.leader_id()
                began_ns = time.monotonic_ns()
                cluster.stop(leader)
                took_s = (time.monotonic_ns() - began_ns) / 1e9
                load.wait_for_writes(50)
                took_less(took_s, 2.5)
                answers = [ret_ns for _, ret_ns in load.acknowledged() if ret_ns > began_ns - 500_000_000]
                gaps.append(max(later - earlier for earlier, later in pairwise(answers)) / 1e9)
                cluster.start(leader)
                cluster.catch_up(leader)
        slowest_s = max(client.slowest_ns for client in load.clients) / 1e9
        print(
            f"gaps {[f'{gap:.3f}' for gap in sorted(gaps)]} s, slowest call {slowest_s:.3f} s, refusals {load.codes()}"
        )
        check_cluster(cluster, book)
    took_less(sorted(gaps)[math.ceil(len(gaps) * 0.99) - 1], 0.5)
    took_less(slowest_s, 1.0)
