"""Deadlines, leases and renewals use the real clock when freezegun freezes time."""

import asyncio

import pytest
from tests.harness.frozen_time import frozen_time
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.store.ways import WAYS

from tenure._process.background import background
from tenure.errors import OutcomeUnknown, Timeout


@pytest.mark.parametrize("way", WAYS)
def test_reads_and_writes_succeed_with_frozen_time(tmp_path, way):
    with WAYS[way].open(tmp_path / "data") as store, frozen_time():
        assert store.increment("visits", timeout=HANG_S) == 1
        assert store.get("visits", timeout=HANG_S) == b"1"
        assert asyncio.run(store.aio.increment("visits", timeout=HANG_S)) == 2
        assert asyncio.run(store.aio.get("visits", timeout=HANG_S)) == b"2"


def test_engine_calls_succeed_with_frozen_time(tmp_path):
    with LocalCluster(3, directory=tmp_path) as cluster:
        leader, (first, second) = cluster.leading_engine(), cluster.follower_ids()
        cluster.leader["coupon"] = b"10%"
        with frozen_time():
            index = leader.linearizable_read(timeout=HANG_S)
            leader.verify_leader()
            assert leader.take_snapshot() >= index
            assert leader.demote(second).learners == (second,)
            assert leader.transfer_leadership(first) == first


def test_leases_expire_and_calls_time_out_with_frozen_time(tmp_path):
    with LocalCluster(3, directory=tmp_path, config=SHORT_PROMISES) as cluster:
        store, followers = cluster.leader, cluster.follower_ids()
        with frozen_time():
            for follower in followers:
                cluster.kill(follower)
            with pytest.raises((OutcomeUnknown, Timeout)):
                store.set("coupon", b"20%", timeout=0.05)
            wait_until(lambda: store.coordinator.try_lease_read() is None)
            with pytest.raises(Timeout):
                store.get("coupon", timeout=0.05)


def test_background_timers_fire_with_frozen_time():
    """These timers renew locks and retry PostgreSQL requests."""
    with frozen_time():
        assert background().run(lambda: asyncio.sleep(0.01, "awake"), HANG_S) == "awake"
