"""A short run of `benchmarks/failover.py`, plus failover checks that do not depend on speed."""

import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest
from tests.faults.timing import NO_TIMEOUTS
from tests.harness.process_cluster import ProcessCluster
from tests.harness.speed import took_less
from tests.harness.timing import STABLE

# Append, so that benchmark scripts do not shadow installed packages.
sys.path.append(str(Path(__file__).resolve().parents[2] / "benchmarks"))

import failover

SHORTEST_MS = 750  # minimum time left on the followers' no-vote promises at the kill
LONGEST_MS = 4_000  # allows for one extra election round
KILLS = 3  # enough kills that an election may need a restarted member's vote


@pytest.mark.figures
def test_failover_time_is_bounded_after_kill_stop_and_transfer(tmp_path: Path) -> None:
    """After a kill, the new leader must wait for promises to expire. After a transfer, it must serve at once."""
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


def test_no_leader_is_elected_until_lease_promises_expire(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, config=replace(STABLE, promise_s=1.0)) as cluster:
        for _ in range(KILLS):
            old, began = cluster.leader_id(), time.monotonic()
            assert cluster.ask(old, op="set", key="k", value="v")["status"] == "ok"  # renews a follower's promise
            cluster.kill(old)
            cluster.elect()
            assert time.monotonic() - began > 1.0
            cluster.start(old)
            cluster.converge()


def test_leadership_transfer_needs_no_election_timeout(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, config=NO_TIMEOUTS) as cluster:
        for target in (2, 3):
            assert cluster.ask(cluster.leader_id(), op="transfer", target=target).get("out") == target
            assert cluster.leader_id() == target
