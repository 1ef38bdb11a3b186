"""A full, failing or stalled disk on one member: clients get typed errors, and the group continues without loss."""

import contextlib
import subprocess
import time
from dataclasses import replace
from pathlib import Path
lazy from collections.abc import Iterator

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book, Load
from tests.harness.member_connection import NoAnswerError
from tests.harness.process_cluster import ProcessCluster
from tests.harness.small_disk import mounted_tmpfs
from tests.harness.timing import FAILOVER
from tests.harness.waiting import wait_until

SMALL = replace(FAILOVER, max_message_bytes=64 << 10, max_frame_bytes=1 << 20, segment_bytes=256 << 10)
DISK_BYTES = 3 << 20
FAILED = {"member_failed", "outcome_unknown", "not_leader", "proposal_refused", "timeout", "no_answer", "overloaded"}


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of a few megabytes."""
    with mounted_tmpfs(tmp_path / "small", DISK_BYTES) as folder:
        yield folder


def expect_typed_refusal(cluster: ProcessCluster, id: int, cause: str) -> None:
    """Check that the failed member rejects reads and writes with `cause`."""
    with cluster.connect(id) as connection:
        for request in ({"op": "set", "value": "x"}, {"op": "get", "mode": "read_index"}):
            answer = connection.ask(key="anything", **request)
            assert (answer["status"], answer["code"], answer.get("cause")) == ("fail", "member_failed", cause), answer


def replace_member(cluster: ProcessCluster, id: int) -> None:
    """Restart the member from its existing directory."""
    cluster.kill(id)
    cluster.start(id)


@pytest.mark.long
def test_full_disk_stops_only_the_affected_member(tmp_path: Path, small_disk: Path, book: Book, seed: int) -> None:
    full = 1 + seed % 3
    cluster = ProcessCluster(tmp_path, config=SMALL)
    cluster.directories[full] = small_disk / "data"
    with cluster:
        cluster.lead_with(full)
        with Load(cluster, book, clients=6, seed=seed, value_bytes=4000) as load:
            wait_until(lambda: (cluster.status(full) or {}).get("state") == "failed", "the disk is full")
            assert cluster.status(full)["failure"] == "disk_full", cluster.status(full)
            load.wait_for_writes(100)
            expect_typed_refusal(cluster, full, "disk_full")
        assert set(load.codes()) <= FAILED, load.codes()
        print(load.codes())
        subprocess.run(["mount", "-o", f"remount,size={DISK_BYTES * 50}", str(small_disk)], check=True)
        replace_member(cluster, full)
        check_cluster(cluster, book)


def test_failed_sync_stops_only_the_leader(tmp_path: Path, book: Book, seed: int) -> None:
    """A failed sync must not be retried or treated as a success."""
    with ProcessCluster(tmp_path, config=FAILOVER) as cluster:
        with Load(cluster, book, clients=6, seed=seed) as load:
            load.wait_for_writes(100)
            leader = cluster.leader_id()
            cluster.ask(leader, op="fault", what="configure", arguments=["fail_sync=EIO"])
            wait_until(lambda: (cluster.status(leader) or {}).get("state") == "failed", "the leader has failed")
            cluster.leader_id(among=cluster.others(leader))
            load.wait_for_writes(100)
            expect_typed_refusal(cluster, leader, "storage")
        assert set(load.codes()) <= FAILED, load.codes()
        print(load.codes())
        replace_member(cluster, leader)
        check_cluster(cluster, book)


def test_leader_steps_down_when_sync_stalls(tmp_path: Path, book: Book, seed: int) -> None:
    """A leader with a hung disk must not stay leader through heartbeats (H26) or acknowledge unsynced writes."""
    with ProcessCluster(tmp_path, config=replace(FAILOVER, stall_limit_s=1.0)) as cluster:
        with Load(cluster, book, clients=6, seed=seed) as load:
            load.wait_for_writes(100)
            leader = cluster.leader_id()
            began = time.monotonic()
            cluster.ask(leader, op="fault", what="configure", arguments=["stall_sync=until_told"])
            cluster.leader_id(among=cluster.others(leader))
            took_s = time.monotonic() - began
            load.wait_for_writes(100)
            status = cluster.status(leader)
            assert status is not None, "the stalled member does not answer any more"
            assert status["state"] != "leader", status
            with cluster.connect(leader) as connection, contextlib.suppress(NoAnswerError):
                answer = connection.ask(op="set", key="anything", value="x", timeout=1.0)
                assert answer["status"] != "ok", answer
            cluster.ask(leader, op="fault", what="let_syncs_go")
        assert set(load.codes()) <= FAILED, load.codes()
        print(f"succeeded after {took_s:.2f} s; {load.codes()}")
        check_cluster(cluster, book)


def test_leader_transfers_leadership_if_only_its_disk_is_slow(tmp_path: Path, book: Book, seed: int) -> None:
    """The disk is slow enough to delay every client, but not slow enough to count as stalled."""
    with ProcessCluster(tmp_path) as cluster:
        with Load(cluster, book, clients=6, seed=seed) as load:
            load.wait_for_writes(100)
            leader = cluster.leader_id()
            cluster.ask(leader, op="fault", what="configure", arguments=["stall_sync=1+:350ms"])
            others = cluster.others(leader)
            began = time.monotonic()
            cluster.leader_id(among=others)
            print(f"handed over after {time.monotonic() - began:.1f} s")
            wait_until(lambda: "this member's disk, which is slower" in cluster.log(leader).read_text(), "it says why")
            assert "the disk is not responding" not in cluster.log(leader).read_text()
            load.wait_for_writes(200)
            status = cluster.status(leader)
            assert status is not None
            assert status["state"] == "follower", status
            cluster.ask(leader, op="fault", what="clear", arguments=[])
        assert set(load.codes()) <= FAILED, load.codes()
        check_cluster(cluster, book)
