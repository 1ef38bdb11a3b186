"""A member refuses to start if it has lost synced log batches, but not if it has only a torn one."""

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


@pytest.mark.parametrize("voters", [1, 2, 3])
def test_lost_log_tail_prevents_startup(voters):
    with LocalCluster(voters) as cluster:
        stop_and_erase_last_batch(cluster)
        with pytest.raises(CorruptLog, match=r"had been synced.*`tenure recover`"):
            cluster.start(1)


def test_sole_voter_starts_after_a_torn_write_that_was_never_acknowledged():
    with LocalCluster(1) as cluster:
        cluster.leader["first"] = b"1"
        cluster.stop_all(graceful=False)
        mark = cluster.directory / "1" / "reached"
        before_the_write = mark.read_bytes()
        cluster.start(1)
        cluster.leader["second"] = b"torn-value"
        cluster.stop_all(graceful=False)
        damage.zero_from(cluster.directory / "1", b"torn-value")
        mark.write_bytes(before_the_write)  # the mark moves only after a sync
        cluster.start(1)
        assert cluster.stores[1].get_many(["first", "second"]) == [b"1", None]
