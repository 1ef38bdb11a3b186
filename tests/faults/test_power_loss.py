"""SIGKILL under load, with unsynced bytes really lost: nothing acknowledged goes with them.

The members run over the storage seam's `hold_unsynced`: what is written stays in the process until it is synced, so
SIGKILL takes with it whatever a power cut may take. The last two tests are the proof that these can fail: with
`fsync="never"` the very same schedules lose acknowledged writes, and that is found.
"""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from tests.faults.checks import check_cluster, read_all
from tests.faults.clients import Book, Load
from tests.harness.process_cluster import POWER_LOSS, ProcessCluster
from tests.harness.timing import FAILOVER, without_sync

from tenure.sim.linearizability import Verdict, check


def kill_leaders(cluster: ProcessCluster, book: Book, seed: int, rounds: int) -> None:
    """Kill leaders under load, in turn as `lose_leader` and as `lose_only_copies` do."""
    source = random.Random(seed)
    with Load(cluster, book, clients=6, seed=seed) as load:
        for number in range(rounds):
            load.wait_for_writes(150)
            if number % 2 == 0:
                lose_leader(cluster, load)
            else:
                cluster.resume(lose_only_copies(cluster, load, source))
    print(f"{len(load.acknowledged())} acknowledged writes, refusals {load.codes()}")


def lose_leader(cluster: ProcessCluster, load: Load) -> None:
    """A successor takes over, then the killed leader comes back."""
    leader = cluster.leader_id()
    cluster.kill(leader)
    cluster.leader_id(among=cluster.others(leader))
    load.wait_for_writes(50)
    cluster.start(leader)


def lose_only_copies(cluster: ProcessCluster, load: Load, source: random.Random) -> int:
    """The killed leader alone can bring back what it acknowledged. Returns a paused member.

    One follower is killed first, so that what is acknowledged from then on is with the leader and the other follower;
    then the other is paused, the leader is killed, and both that were killed come back and form a majority.
    """
    leader = cluster.leader_id()
    one, other = source.sample(cluster.others(leader), 2)
    cluster.kill(one)  # not SIGSTOP: a stopped member would still receive what waits in its sockets
    load.wait_for_writes(100)
    cluster.freeze(other)
    cluster.kill(leader)
    cluster.start_all([one, leader])
    cluster.leader_id(among=(leader, one))
    load.wait_for_writes(50)
    return other


def kill_all(cluster: ProcessCluster, book: Book, seed: int, rounds: int) -> None:
    """Kill all members at once under load and start them again."""
    with Load(cluster, book, clients=6, seed=seed) as load:
        for _ in range(rounds):
            load.wait_for_writes(200)
            for id in cluster.members:
                cluster.processes[id].kill()
            for id in cluster.members:
                cluster.kill(id)
            cluster.start_all()
            cluster.leader_id()
        load.wait_for_writes(100)
    print(f"{len(load.acknowledged())} acknowledged writes, refusals {load.codes()}")


def test_nothing_acknowledged_is_lost_when_leaders_lose_power(
    tmp_path: Path, book: Book, seed: int, long: bool
) -> None:
    """Fails when an acknowledgement leaves before the bytes behind it are synced, or a vote before it is."""
    with ProcessCluster(tmp_path, environment=POWER_LOSS, config=FAILOVER) as cluster:
        kill_leaders(cluster, book, seed, 40 if long else 4)
        check_cluster(cluster, book)


def test_nothing_acknowledged_is_lost_when_all_members_lose_power_at_once(
    tmp_path: Path, book: Book, seed: int, long: bool
) -> None:
    """Fails when anything acknowledged was only in memory, or recovery cuts off what was synced."""
    with ProcessCluster(tmp_path, environment=POWER_LOSS, config=FAILOVER) as cluster:
        kill_all(cluster, book, seed, 20 if long else 2)
        check_cluster(cluster, book)


@pytest.mark.parametrize("everybody", [False, True])
def test_without_syncs_the_loss_is_found(everybody: bool, tmp_path: Path, book: Book, seed: int) -> None:
    """The control: the same with a log that is synced only at its beginning, without which no member votes."""
    with ProcessCluster(tmp_path, environment=POWER_LOSS, config=FAILOVER) as cluster:
        cluster.config = without_sync(cluster.config)
        for id in cluster.members:
            cluster.stop(id)
            cluster.start(id)
        if everybody:
            kill_all(cluster, book, seed, 1)
        else:
            with Load(cluster, book, clients=6, seed=seed) as load:
                load.wait_for_writes(150)
                lose_only_copies(cluster, load, random.Random(seed))
        read_all(cluster, book)
    report = check(book.operations)
    assert report.verdict is Verdict.VIOLATION
    assert report.violation is not None
    print(report.violation.render()[:2000])
