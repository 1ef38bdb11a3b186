"""A rolling upgrade of three members from the first release, under load, with the leader last.

Old and upgraded members cannot communicate. The old ones serve while they are a majority. Writes pause when the second
member stops, until the two upgraded members elect a leader. Each round prints the length of the pause.

Compiling the first release takes minutes, so this runs only with TENURE_FAULTS_LONG or TENURE_FAULTS_ROUNDS.
"""

import json
import os
import time
from pathlib import Path

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Load
from tests.faults.conftest import LONG
from tests.faults.previous import full_name, previous_packages, releases
from tests.harness.process_cluster import ProcessCluster
from tests.harness.processes import PACKAGES
from tests.harness.timing import settings_of
from tests.harness.waiting import wait_until
lazy from tests.faults.clients import Book

from tenure.config import Config

ROUNDS = int(os.environ.get("TENURE_FAULTS_ROUNDS", "10" if LONG else "0"))
CONFIG = Config(snapshot_every=500, segment_bytes=4 << 20)

pytestmark = [
    pytest.mark.skipif(not ROUNDS, reason="compiles the first version: TENURE_FAULTS_ROUNDS=10"),
]


class Upgraded(ProcessCluster):
    """A cluster whose old members run the first release's own member script, to match its API."""

    def __init__(self, folder: Path, first: Path) -> None:
        """`first` is the first release's import path."""
        super().__init__(folder, config=CONFIG, packages=first)
        self.first = first

    def program(self, id: int) -> Path:
        is_old = self.packages[id] == self.first
        return self.first.parent / "tests" / "faults" / "member_process.py" if is_old else super().program(id)

    def options(self, id: int) -> dict[str, object]:
        """Omit options that the first release lacks."""
        old = {"--redis": None, "--config": json.dumps(settings_of(self.config))}
        return super().options(id) | (old if self.packages[id] == self.first else {})

    def prepare(self, id: int) -> None:
        """Run the documented pre-upgrade steps on an old member."""
        assert self.ask(id, op="snapshot")["status"] == "ok"

    def upgrade(self, id: int) -> None:
        """Start a stopped member with the current version."""
        self.packages[id] = PACKAGES
        self.start(id)


@pytest.fixture(scope="module")
def first() -> Path:
    return previous_packages(full_name(releases()[0]))


def writes_pause(load: Load, since_ns: int) -> float:
    """Return the seconds from `since_ns` until a write sent after it is acknowledged."""

    def later() -> list[int]:
        return [answered for asked, answered in load.acknowledged() if asked > since_ns]

    wait_until(later, "writes go on")
    return (later()[0] - since_ns) / 1e9


@pytest.mark.uninstrumented
@pytest.mark.timeout(900)  # includes compile time
@pytest.mark.parametrize("number", range(1, max(ROUNDS, 1) + 1))
def test_rolling_upgrade_from_first_release_loses_no_write(
    tmp_path: Path, book: Book, seed: int, first: Path, number: int
) -> None:
    """Every second round kills members instead of stopping them. Every third starts with a membership change."""
    with Upgraded(tmp_path, first) as cluster:
        stop = cluster.kill if number % 2 == 0 else cluster.stop
        leader = cluster.leader_id()
        one, two = cluster.others(leader)
        if number % 3 == 0:
            for change in ("DEMOTE", "PROMOTE"):
                cluster.change({"change": change, "id": one})
        with Load(cluster, book, clients=6, seed=seed + number, answer_s=0.5, impatient=0, pause_s=0.01) as load:
            load.wait_for_writes(800)

            cluster.prepare(one)
            stop(one)
            load.wait_for_writes(200)
            cluster.upgrade(one)
            load.wait_for_writes(200)
            status = cluster.status(one)
            assert cluster.leader_id(among=(two, leader)) in (two, leader), "the old ones go on serving"
            assert status is not None
            assert status["state"] != "leader", "the converted one waits"
            assert status["failure"] is None

            leader = cluster.leader_id(among=(two, leader))  # the leader may have changed under load
            (two,) = {1, 2, 3} - {one, leader}
            cluster.prepare(two)
            before_ns = time.monotonic_ns()
            stop(two)
            stopped_ns = time.monotonic_ns()
            cluster.upgrade(two)
            started_ns = time.monotonic_ns()
            pause = writes_pause(load, stopped_ns) + (stopped_ns - before_ns) / 1e9
            assert cluster.leader_id(among=(one, two)) in (one, two)
            load.wait_for_writes(200)

            cluster.prepare(leader)
            stop(leader)
            cluster.upgrade(leader)
            load.wait_for_writes(200)
        told = len(load.acknowledged())
        check_cluster(cluster, book)
        print(
            f"round {number}: none of {told} acknowledged writes is lost; writes paused for {pause:.2f} s, of which "
            f"{(started_ns - stopped_ns) / 1e9:.2f} s for the start of the second converted member"
        )
