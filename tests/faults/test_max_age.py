"""Reads with `max_age` block rather than exceed the bound on a partitioned, suspended or restarted follower."""

import math
import time
lazy from collections.abc import Iterator
lazy from pathlib import Path

import pytest
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import HANG_S, wait_until

MAX_AGE_S = 0.5
HOUR_S = 3600
WAITS = "timeout"


class CutOffFollower:
    """A follower that knows the value "old", while the group has acknowledged "new"."""

    def __init__(self, cluster: ProcessCluster) -> None:
        assert cluster.network is not None
        self.cluster = cluster
        self.network = cluster.network
        self.leader = cluster.leader_id()
        self.id = cluster.others(self.leader)[0]
        others = cluster.others(self.id)
        self.write("old")
        assert self.read(0, HANG_S) == "old"
        self.network.cut(*((self.id, other) for other in others), *((other, self.id) for other in others))
        self.write("new")
        self.overwritten = time.monotonic()

    def write(self, value: str) -> None:
        assert self.cluster.ask(self.leader, op="set", through="store", key="flag", value=value)["status"] == "ok"

    def read(self, max_age: float, timeout: float = 0.05) -> str:
        """Return the value or the error code."""
        answer = self.cluster.ask(self.id, op="recent", key="flag", max_age=max_age, timeout=timeout)
        return answer["out"] if answer["status"] == "ok" else answer["code"]

    def read_until_too_old(self) -> None:
        while True:
            began = time.monotonic()
            if (value := self.read(MAX_AGE_S)) != "old":
                break
            assert began - self.overwritten < MAX_AGE_S
            time.sleep(0.005)
        assert value == WAITS


@pytest.fixture
def follower(tmp_path: Path) -> Iterator[CutOffFollower]:
    with ProcessCluster(tmp_path, network="proxy", wall_clocks=True) as cluster:
        yield CutOffFollower(cluster)


def test_max_age_is_respected_after_partition_suspend_and_restart(follower: CutOffFollower) -> None:
    cluster, clock = follower.cluster, follower.cluster.clocks[follower.id]
    follower.read_until_too_old()
    assert follower.read(HOUR_S, HANG_S) == "old"

    clock.set_suspended(0.9 * HOUR_S)  # could be over an hour if the clock runs 12.5% slow
    assert follower.read(HOUR_S) == WAITS
    assert follower.read(2 * HOUR_S, HANG_S) == "old"

    cluster.kill(follower.id)
    cluster.start(follower.id)
    assert follower.read(math.inf) == WAITS, "a restarted member may have less than it showed before"

    follower.network.heal()
    assert wait_until(lambda: {follower.read(math.inf)} - {WAITS}, "it answers") == {"new"}


def test_delayed_messages_do_not_reset_follower_staleness(follower: CutOffFollower) -> None:
    follower.read_until_too_old()
    follower.network.heal((follower.leader, follower.id))  # its replies still do not arrive
    wait_until(lambda: follower.read(HOUR_S) == "new", "the held messages arrive")
    wait_until(lambda: time.monotonic() - follower.overwritten > MAX_AGE_S, "its last reply is too old")
    assert follower.read(MAX_AGE_S) == WAITS
