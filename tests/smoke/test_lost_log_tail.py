"""A member that lost synced log batches may start only if its cluster is too small to replace it."""

import pytest
from tests.faults import damage
from tests.harness.local_cluster import LocalCluster

from tenure.errors import CorruptLog


def stop_and_erase_last_batch(cluster):
    cluster.leader["first"] = b"1"
    cluster.leader["second"] = b"2"
    cluster.stop_all(graceful=False)
    segment = damage.newest_segment(cluster.directory / "1")
    data = segment.read_bytes()
    segment.write_bytes(data[: damage.batches(data)[-1][0]].ljust(len(data), b"\0"))


def test_lost_log_tail_prevents_startup_with_three_voters():
    with LocalCluster(3) as cluster:
        stop_and_erase_last_batch(cluster)
        with pytest.raises(CorruptLog):
            cluster.start(1)


def test_sole_voter_starts_with_the_remaining_entries():
    with LocalCluster(1) as cluster:
        stop_and_erase_last_batch(cluster)
        cluster.start(1)
        assert cluster.stores[1]["first"] == b"1"
