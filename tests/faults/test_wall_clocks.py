"""Real processes with wrong wall clocks: no TTL or other duration may be affected."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.faults.cluster import Cluster
from tests.harness.speed import took_less
from tests.harness.waiting import wait_until
from tests.harness.wire import Wire

HOUR_S = 3600.0


@pytest.fixture
def cluster(tmp_path: Path, seed: int) -> Iterator[Cluster]:
    with Cluster(tmp_path, seed=seed, wall_clocks=True) as cluster:
        cluster.leader()
        yield cluster


def ask(cluster: Cluster, id: int, *words: str | int) -> object:
    with Wire(cluster.redis_ports[id], 10.0) as wire:
        return wire.call(*words)


def test_s14_a_clock_that_was_wrong_for_a_moment_stops_nothing(cluster: Cluster) -> None:
    """Fails when the group's time follows a clock that is ahead, or waits for one that was."""
    leader = cluster.leader()
    ask(cluster, leader, "SET", "long", "x", "PX", 60_000)
    cluster.clocks[leader].set(HOUR_S)
    ask(cluster, leader, "SET", "any", "x")
    time.sleep(0.2)
    assert ask(cluster, leader, "GET", "long") == b"x", "an hour ended it that nobody lived through"
    cluster.clocks[leader].set(0.0)
    ask(cluster, leader, "SET", "short", "x", "PX", 300)
    began = time.monotonic()
    assert ask(cluster, leader, "BLPOP", "nothing", 1) is None
    assert time.monotonic() - began >= 1.0
    took_less(time.monotonic() - began, 4.0)
    assert ask(cluster, leader, "GET", "short") is None


def test_s17_all_processes_end_and_start_with_wrong_clocks(cluster: Cluster) -> None:
    """Fails when the next processes ask wall clocks although the machines were never off."""
    ask(cluster, cluster.leader(), "SET", "long", "x", "PX", 60_000)
    ask(cluster, cluster.leader(), "SET", "short", "x", "PX", 3_000)
    time.sleep(1.2)  # the directory notes the time once a second at most
    for id in cluster.members:
        cluster.kill(id)
        cluster.clocks[id].set(HOUR_S if id == 1 else -HOUR_S)
    for id in cluster.members:
        cluster.start(id)
    leader = cluster.leader()
    left_ms = ask(cluster, leader, "PTTL", "long")
    assert isinstance(left_ms, int)
    assert 30_000 < left_ms < 59_000
    wait_until(lambda: ask(cluster, leader, "GET", "short") is None, "the key with a short TTL has ended")
