"""A short run of `benchmarks/long_log.py`: checks for leaks, and for snapshot catch-up under load."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book, Load
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Wire, encode

# Append, so that benchmark scripts do not shadow installed packages.
sys.path.append(str(Path(__file__).resolve().parents[2] / "benchmarks"))

import long_log


@pytest.mark.figures
def test_hundreds_of_snapshots_leak_no_files_entries_or_descriptors(tmp_path: Path) -> None:
    plan = long_log.Plan(snapshots=800, snapshot_every=20, segment_bytes=2 << 20, sample_s=0.1, limit_s=60)
    found = long_log.long_log(plan, tmp_path)
    assert not found["problems"], found["problems"]
    assert all(one["taken"] >= 800 for one in found["samples"][-1]["members"].values())


def test_files_and_descriptors_do_not_grow_with_the_number_of_snapshots(tmp_path: Path) -> None:
    config = replace(STABLE, segment_bytes=2 << 20)
    with ProcessCluster(tmp_path, 1, config=config) as cluster, Wire(cluster.redis_ports[1]) as wire:

        def fill_segments(count: int) -> None:
            for _ in range(count):
                wire.call("SET", "key", bytes(1 << 20))
                wire.call("SET", "key", bytes(1 << 20))
                assert cluster.ask(1, op="snapshot")["status"] == "ok"

        def counts() -> tuple[int, int]:
            descriptors = Path(f"/proc/{cluster.processes[1].pid}/fd")
            return len(list(cluster.directories[1].rglob("*"))), len(list(descriptors.iterdir()))

        fill_segments(5)
        before = counts()
        fill_segments(15)
        wait_until(lambda: all(now <= then + 4 for now, then in zip(counts(), before, strict=True)), f"about {before}")


@pytest.mark.long
def test_lagging_member_catches_up_from_snapshot_without_disrupting_writes(
    tmp_path: Path, book: Book, seed: int
) -> None:
    keys, value = 5_000, bytes(200)
    with ProcessCluster(tmp_path, config=replace(STABLE, snapshot_every=200)) as cluster:
        leader, leaders = cluster.leader_id(), cluster.leaders()
        late = cluster.others(leader)[0]
        with Wire(cluster.redis_ports[leader], HANG_S) as wire:
            wire.send(b"".join(encode("SET", f"key:{number}", value) for number in range(keys)))
            assert {bytes(wire.reply()) for _ in range(keys)} == {b"OK"}
        cluster.kill(late)
        last = cluster.status(leader)["last"]
        with Load(cluster, book, clients=4, seed=seed, impatient=0, targets=(leader,)) as load:
            while cluster.status(leader)["first"] <= last + 1:
                load.wait_for_writes(50)
                assert cluster.status(leader)["last"] < last + 100_000, "the log is never compacted"
            cluster.start(late)
            cluster.catch_up(late)
            load.wait_for_writes(50)
        counters = cluster.status(late)["counters"]
        assert counters["snapshots_installed"]
        assert counters["snapshot_received_bytes"] > keys * len(value)
        assert set(load.codes()) <= {"no_answer"}, "only the clients' own timeouts may end a request"
        assert cluster.leaders() == leaders
        check_cluster(cluster, book)
