"""`Coordinator` and `ShardedCoordinator` offer the same reads, blocking and awaited, on any engine."""

import asyncio
import contextlib

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.other_engine import OtherEngine
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import wait_until

from tenure.coordinator import Coordinator, ShardedCoordinator
from tenure.errors import Timeout

KEY = "a"  # belongs to the second of two groups
READS = {"lease_read": (), "linearizable_read": (), "lease_read_for_key": (KEY,)}
LEADER, FOLLOWER = 1, 3


class LastValue:
    value = b""

    def apply(self, batch):
        self.value = batch[-1].data
        return [None] * len(batch)


def without_aio(engine):
    other = OtherEngine(engine)
    del other.aio
    return other


ENGINES = {"native": lambda engine: engine, "other": OtherEngine, "other without aio": without_aio}


@pytest.fixture(scope="module")
def groups():
    """A group of one, and a group of three whose links can be cut."""
    with (
        Network() as network,
        LocalCluster(1, config=NO_ELECTIONS, machine=LastValue) as first,
        LocalCluster(3, config=NO_ELECTIONS, machine=LastValue, network=network) as second,
    ):
        for cluster in (first, second):
            cluster.engines[LEADER].propose(b"first")
            wait_until(cluster.engines[LEADER].try_lease_read)
        yield first, second


@contextlib.contextmanager
def cut_off(cluster, member):
    cluster.network.cut(*cluster.network.links_of(member))
    try:
        yield
    finally:
        cluster.network.heal()


def finish_without_suspending(coroutine):
    with pytest.raises(StopIteration) as finished:
        coroutine.send(None)
    return finished.value.value


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("api", ["blocking", "awaited"])
@pytest.mark.parametrize("kind", [Coordinator, ShardedCoordinator])
def test_reads_use_the_lease_on_a_leader_and_are_never_stale_on_a_follower(groups, kind, api, engine):
    first, second = groups

    def coordinator_on(member):
        parts = [Coordinator(ENGINES[engine](one), close_engine=False) for one in (first.engines[1], member)]
        return ShardedCoordinator(parts) if kind is ShardedCoordinator else parts[1]

    def read(coordinator, name, timeout=None, run=asyncio.run):
        if api == "blocking":
            return getattr(coordinator, name)(*READS[name], timeout)
        return run(getattr(coordinator.aio, name)(*READS[name], timeout))

    def expected_index(name, member):
        is_first_group = kind is ShardedCoordinator and name != "lease_read_for_key"
        return (first.engines[1] if is_first_group else second.engines[member]).applied_index

    with coordinator_on(second.engines[LEADER]) as leader, coordinator_on(second.engines[FOLLOWER]) as follower:
        for name in READS:
            value = f"{kind.__name__} {api} {engine} {name}".encode()
            with cut_off(second, FOLLOWER):
                second.engines[LEADER].propose(value)
                assert second.machines[FOLLOWER].value != value
                with pytest.raises(Timeout):  # although the first group has a lease
                    read(follower, name, timeout=0.05)
            assert read(follower, name) == expected_index(name, FOLLOWER)
            assert second.machines[FOLLOWER].value == value

        read(leader, "linearizable_read")  # starts the lease of another engine
        with cut_off(second, LEADER):
            for name in ("lease_read", "lease_read_for_key"):
                assert read(leader, name, run=finish_without_suspending) == expected_index(name, LEADER)
            with pytest.raises(Timeout):
                read(leader, "linearizable_read", timeout=0.05)
