"""A leader that is asked to stop hands over first: its clients hardly notice, and every waiting caller is answered."""

from __future__ import annotations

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


@pytest.mark.speed
def test_a_graceful_stop_hands_over(tmp_path: Path, book: Book, seed: int, long: bool) -> None:
    """Fails when the successor has to wait for an election timeout or for the promises, or a caller is left waiting.

    A stopped member ends with an error, which `stop` asserts, if any of its callers was not answered.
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
