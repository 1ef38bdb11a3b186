"""A restarted voter has forgotten its promise not to vote during the lease, but must still honor it (H04).

The election depends only on that voter. The candidate is cut off from the leader until its own promise expires. The
leader is then isolated and the voter killed, so the lease relies on the voter's earlier promise. From then on, the
candidate requests votes continuously.
"""

import contextlib
import time
from dataclasses import replace
from pathlib import Path

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book
from tests.harness.process_cluster import POWER_LOSS, ProcessCluster
from tests.harness.speed import took_less
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

PROMISE_S = 5.0  # longer than a restart takes on a slow machine


def both_ways(one: int, *others: int) -> list[tuple[int, int]]:
    return [pair for other in others for pair in ((one, other), (other, one))]


@pytest.mark.speed
def test_voter_restarted_during_a_lease_does_not_vote_early(tmp_path: Path, book: Book, long: bool) -> None:
    """The voter must wait out the longest promise that it could have made."""
    config = replace(STABLE, promise_s=PROMISE_S)
    with ProcessCluster(tmp_path, config=config, network="proxy", environment=POWER_LOSS) as cluster:
        for _ in range(20 if long else 1):
            wait_until(
                lambda: restarted_voter_round(cluster, book), "the voter is back inside the lease", timeout_s=3 * HANG_S
            )
        check_cluster(cluster, book)


def restarted_voter_round(cluster: ProcessCluster, book: Book) -> bool:
    """Run one round. Returns whether the candidate won after campaigning during the old lease."""
    assert cluster.network is not None
    leader = cluster.leader_id()
    voter, candidate = cluster.others(leader)
    key = f"round-{len(book.operations)}"
    with contextlib.ExitStack() as stack:
        reader = stack.enter_context(cluster.connect(leader))
        assert book.run(reader, "writer", "set", key, "before")["status"] == "ok"
        cluster.converge()  # no member votes for a candidate whose log is shorter than its own
        cluster.network.cut(*both_ways(leader, candidate))
        time.sleep(PROMISE_S + 0.2)
        assert cluster.leader_id() == leader, "the leader keeps its lease by the voter alone"
        term = cluster.leaders()[leader]

        cluster.network.cut(*both_ways(leader, voter))
        held_ns = time.monotonic_ns()
        cluster.kill(voter)
        spawned_ns = cluster.start(voter).spawned_ns
        up_ns = time.monotonic_ns()

        campaigns_in_lease = 0
        last_lease_read_ns = 0

        def campaign() -> dict[int, int]:
            nonlocal campaigns_in_lease, last_lease_read_ns
            if cluster.status(candidate)["state"] != "candidate":  # don't abort an election in progress
                cluster.campaign(candidate)
            if book.run(reader, "reader", "get", key, mode="lease_only")["status"] == "ok":
                campaigns_in_lease += 1
                last_lease_read_ns = time.monotonic_ns()
            return cluster.leaders((voter, candidate))

        elected = wait_until(campaign, "a successor is elected")
        elected_ns = time.monotonic_ns()
        assert min(elected.values()) > term
        early_s = PROMISE_S - (elected_ns - spawned_ns) / 1e9
        assert early_s <= 0, f"the restarted voter voted {early_s:.3f} s early"
        book.insist(cluster, "writer", "set", key, "after", among=(voter, candidate))
        answer = book.run(reader, "reader", "get", key, mode="lease_only")
        assert answer["status"] == "fail", answer
    print(
        f"restart took {(up_ns - held_ns) / 1e9:.2f} s; {campaigns_in_lease} campaigns met a valid lease, the last "
        f"{(last_lease_read_ns - held_ns) / 1e9:.2f} s after the cut; elected {(elected_ns - spawned_ns) / 1e9:.3f} s "
        f"after the voter's start, promise {PROMISE_S:.2f} s"
    )
    took_less((elected_ns - spawned_ns) / 1e9, 3 * PROMISE_S)
    cluster.network.heal()
    return campaigns_in_lease > 0 and candidate in elected
