"""A blank member takes its first snapshot only from a leader that has named its process (lease rule 10)."""

import struct
from dataclasses import replace

import pytest
from tests.harness.frame_tap import FrameTap
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

INSTANCE_OFFSET = 180  # in a Raft message: the process that the message is for


@pytest.fixture
def cluster():
    """A leader with a compacted log, and the address of a second member."""
    with Network() as network, LocalCluster(1, config=replace(STABLE, snapshot_every=20), network=network) as cluster:

        def is_compacted_after_a_write():
            cluster.stores[1].set("key", b"value")
            return cluster.engines[1].status().first_index > 2

        wait_until(is_compacted_after_a_write)
        cluster.addresses |= free_addresses([2])
        yield cluster


def add_learner(cluster):
    learner = cluster.start(2, bootstrap=[1])
    cluster.engines[1].add_learner(2, cluster.network.seen_from(1, cluster.addresses)[2])
    return learner


def test_snapshot_that_was_offered_to_another_process_is_not_downloaded(cluster):
    def for_another_process(frame):
        if frame.name != "MsgSnap":
            return [frame]
        payload = bytearray(frame.payload)
        struct.pack_into("<Q", payload, INSTANCE_OFFSET, struct.unpack_from("<Q", payload, INSTANCE_OFFSET)[0] ^ 2)
        return [frame._replace(payload=bytes(payload))]

    offers, requests = FrameTap(cluster.network.directions[1, 2]), FrameTap(cluster.network.directions[2, 1])
    offers.change = for_another_process
    add_learner(cluster)
    wait_until(lambda: len(offers.seen["MsgSnap"]) > 1 or requests.seen["snapshot"], "the leader repeats its offer")
    assert not requests.seen["snapshot"]
    offers.drop()
    assert cluster.stores[2].get("key", timeout=60) == b"value"
