"""The coordinator manages the lease for an engine that implements only `LeaseProvider`."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.other_engine import OtherEngine
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import wait_until

from tenure.coordinator import Coordinator


@pytest.fixture
def cluster():
    with Network() as network, LocalCluster(3, config=NO_ELECTIONS, network=network) as members:
        yield members


READS = {
    "lease_read": lambda coordinator: coordinator.lease_read(),
    "aio.lease_read": lambda coordinator: asyncio.run(coordinator.aio.lease_read()),
    "kv.get": lambda coordinator: coordinator.kv.get("key"),
    "kv.aio.get": lambda coordinator: asyncio.run(coordinator.kv.aio.get("key")),
}


def test_leader_reads_share_one_quorum_round_but_follower_reads_do_not(cluster):
    for name, read in READS.items():
        for id, rounds in ((1, 1), (2, 100)):
            coordinator = Coordinator(engine := OtherEngine(cluster.engines[id]), close_engine=False)
            for _ in range(100):
                read(coordinator)
            assert engine.rounds == rounds, name


def test_each_len_takes_a_quorum_round(cluster):
    cluster.stores[1]["key"] = b"1"
    coordinator = Coordinator(engine := OtherEngine(cluster.engines[2]), close_engine=False)
    assert (len(coordinator.kv), len(coordinator.kv), engine.rounds) == (1, 1, 2)


def test_a_write_to_the_store_starts_the_lease(cluster):
    for write in (lambda kv: kv.set("key", b"1"), lambda kv: asyncio.run(kv.aio.set("key", b"1"))):
        coordinator = Coordinator(engine := OtherEngine(cluster.engines[1]), close_engine=False)
        write(coordinator.kv)
        assert (coordinator.kv.get("key"), engine.rounds) == (b"1", 0)


def test_h03_read_confirmed_during_transfer_does_not_start_a_lease(cluster):
    leader = cluster.engines[1]
    coordinator = Coordinator(OtherEngine(leader))
    coordinator.lease_read()
    assert coordinator.try_lease_read() is not None
    cluster.converge()
    cluster.network.cut((1, 3), (3, 1))  # the transfer request stays pending
    with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as ending:
        ending.callback(cluster.kill, 1)
        pool.submit(leader.transfer_leadership, 3)
        wait_until(lambda: leader.try_lease_read() is None, "the transfer has withdrawn the lease")
        for _ in range(2):
            coordinator.lease_read()
            assert coordinator.try_lease_read() is None
