"""A short run of `benchmarks/failover.py`, and its claims without a bound on time."""

from __future__ import annotations

import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest
from tests.faults.timing import NO_TIMEOUTS
from tests.harness.process_cluster import ProcessCluster
from tests.harness.speed import took_less
from tests.harness.timing import STABLE

# Last, since a script there has the name of a package that other tests import.
sys.path.append(str(Path(__file__).resolve().parents[2] / "benchmarks"))

import failover

SHORTEST_MS = 750  # the promise that the last heartbeat has left, a heartbeat before the kill at worst
LONGEST_MS = 4_000  # one lost round of the election more than there should be
KILLS = 3  # the third leader's successor needs, at worst, the vote of one that was killed after it had made promises


@pytest.mark.figures
def test_a_successor_serves_soon_after_a_kill_and_at_once_after_a_hand_over(tmp_path: Path) -> None:
    """Fails when a successor serves while promises hold, a kill costs rounds of elections, or a hand-over costs one."""
    found = failover.measure({"kill": KILLS, "stop": 1, "transfer": 2}, seed=1, directory=tmp_path)
    for turn in found["kill"]:
        assert turn["new"] != turn["old"]
        assert turn["lease_read_ms"] > SHORTEST_MS
        assert turn["write_ms"] > SHORTEST_MS
        took_less(max(turn["lease_read_ms"], turn["write_ms"]) / 1000, LONGEST_MS / 1000)
    for turn in (*found["stop"], *found["transfer"]):
        assert turn["new"] != turn["old"]
        took_less(max(turn["lease_read_ms"], turn["write_ms"], turn["slowest_client_ms"]) / 1000, SHORTEST_MS / 1000)
    assert {row["kind"] for row in failover.check_goals(found)} == {"kill", "stop", "transfer"}


def test_no_successor_is_elected_while_promises_hold(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, config=replace(STABLE, promise_s=1.0)) as cluster:
        for _ in range(KILLS):
            old, began = cluster.leader_id(), time.monotonic()
            assert cluster.ask(old, op="set", key="k", value="v")["status"] == "ok"  # a follower has promised anew
            cluster.kill(old)
            cluster.elect()
            assert time.monotonic() - began > 1.0
            cluster.start(old)
            cluster.converge()


def test_a_hand_over_needs_no_election_timeout(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, config=NO_TIMEOUTS) as cluster:
        for target in (2, 3):
            assert cluster.ask(cluster.leader_id(), op="transfer", target=target).get("out") == target
            assert cluster.leader_id() == target
