"""Real processes with wrong wall clocks: no TTL or other duration may be affected."""

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.faults.timing import SHORT_PROMISE
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Wire

from tenure._storage.time_note import read_note

HOUR_S = 3600.0
LONG_MS = 1_800_000  # longer than any test, but shorter than the clock offset


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    with ProcessCluster(tmp_path, config=SHORT_PROMISE, wall_clocks=True) as cluster:
        yield cluster


def ask(cluster: ProcessCluster, id: int, *words: str | int) -> object:
    with Wire(cluster.redis_ports[id], HANG_S) as wire:
        return wire.call(*words)


def test_s14_temporary_clock_jump_does_not_affect_ttls_or_timeouts(cluster: ProcessCluster) -> None:
    """The group's time must not jump forward with the wall clock, or stall when the clock is corrected."""
    leader = cluster.leader_id()
    ask(cluster, leader, "SET", "long", "x", "PX", LONG_MS)
    cluster.clocks[leader].set(HOUR_S)
    ask(cluster, leader, "SET", "any", "x")
    time.sleep(0.2)  # let the member read its clocks several times
    assert ask(cluster, leader, "GET", "long") == b"x", "an hour ended it that nobody lived through"
    cluster.clocks[leader].set(0.0)
    ask(cluster, leader, "SET", "short", "x", "PX", 300)
    began = time.monotonic()
    assert ask(cluster, leader, "BLPOP", "nothing", 1) is None
    assert time.monotonic() - began >= 1.0
    assert ask(cluster, leader, "GET", "short") is None


def test_s17_ttls_survive_full_restart_with_wrong_wall_clocks(cluster: ProcessCluster) -> None:
    """The machines have not rebooted, so the restarted members must not rely on the wall clock."""
    began = time.monotonic()
    ask(cluster, cluster.leader_id(), "SET", "long", "x", "PX", LONG_MS)
    ask(cluster, cluster.leader_id(), "SET", "short", "x", "PX", 3_000)
    time.sleep(1.2)  # the time is persisted at most once per second
    for id in cluster.members:
        cluster.kill(id)
        cluster.clocks[id].set(HOUR_S if id == 1 else -HOUR_S)
    cluster.start_all()
    leader = cluster.elect()
    left_ms = ask(cluster, leader, "PTTL", "long")
    assert isinstance(left_ms, int)
    assert 1000 < LONG_MS - left_ms < 2000 * (time.monotonic() - began)
    wait_until(lambda: ask(cluster, leader, "GET", "short") is None, "the key with a short TTL has ended")


def test_s20_follower_saves_a_time_that_was_set_back_before_it_stores_later_entries(cluster: ProcessCluster) -> None:
    """While the follower was down, its clock has gained an hour on the leader's, as if that had been stopped."""
    leader = cluster.leader_id()
    follower = cluster.others(leader)[0]
    directory = os.fsencode(cluster.directories[follower])
    saved_ns = wait_until(lambda: read_note(directory, 0, 1 << 62))
    cluster.kill(follower)
    cluster.clocks[follower].set_suspended(HOUR_S)
    ask(cluster, leader, "SET", "lock", "x", "PX", LONG_MS)
    cluster.start(follower)
    cluster.catch_up(follower)
    cluster.kill(follower)
    assert (saved_ns - read_note(directory, 0, 1 << 62)) / 1e9 == pytest.approx(HOUR_S, abs=HANG_S)
