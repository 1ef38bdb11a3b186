"""A snapshot over a connection finds its pin again, and never depends on it."""

import time

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api.checked_state import MAX_FULL_READ_SET
from tenure._store.usage import pins_of
from tenure.admin.client import ask_status
from tenure.admin.report import metrics_text
from tenure.errors import Conflict


@pytest.fixture(params=[0, 2], ids=["loop", "io_threads"])
def cluster(request):
    with LocalCluster(3, redis=True, io_threads=request.param) as cluster:
        yield cluster


@pytest.fixture
def store(cluster):
    """A client that begins with member 2, a follower."""
    with tenure.connect([cluster.engines[id].redis_address for id in (2, 3, 1)], timeout=HANG_S) as store:
        store.set_many({"a": b"old", "b": b"old", "steady": b"old"})
        yield store


def begun(store, key, absent_keys=0):
    snapshot = store.snapshot()
    assert snapshot.get_many([key, *map(str, range(absent_keys))])[0] == b"old"
    return snapshot


def test_snapshot_stays_with_its_member_when_the_client_moves_to_the_leader(cluster, store):
    snapshot, route = begun(store, "a"), store._backend._route
    route.leader = route.members[2]
    store.set_many({"a": b"new", "b": b"new"})
    assert snapshot["b"] == b"old"
    assert [pins_of(cluster.machines[id])[0] for id in (1, 2, 3)] == [0, 1, 0]


@pytest.mark.parametrize("absent_keys", [0, MAX_FULL_READ_SET + 1])
def test_snapshot_validates_its_reads_once_its_member_has_died(cluster, store, absent_keys):
    unharmed, outdated = begun(store, "steady", absent_keys), begun(store, "a", absent_keys)
    store.set_many({"a": b"new", "b": b"new"})
    cluster.kill(2)
    assert unharmed["b"] == b"new"
    with pytest.raises(Conflict) as raised:
        outdated.get_many(["b"])
    assert raised.value.key == b"a"
    store["b"] = b"newer"
    assert unharmed["b"] == b"new"  # the next member has pinned its state


def test_snapshot_misses_keys_that_had_expired_before_it_began(store):
    for _ in range(10):  # the leader removes an expired key within a tenth of a second
        store.set("session", b"", px=1)
        time.sleep(0.01)
        assert begun(store, "a").get("session") is None


def test_metrics_count_pins(tmp_path):
    admin, address = free_addresses("ab").values()
    with tenure.open(tmp_path, admin=admin, redis=address), tenure.connect(address, timeout=HANG_S) as store:
        store["a"] = b"old"
        begun(store, "a")
        metrics = metrics_text(ask_status(admin))
    assert "\ntenure_store_pins 1\n" in metrics
    assert "\ntenure_store_dropped_pins_total 0\n" in metrics


@pytest.mark.long
def test_pin_ends_by_itself(cluster, store):
    begun(store, "a")
    wait_until(lambda: pins_of(cluster.machines[2]) == (0, 0))
