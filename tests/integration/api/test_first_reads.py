"""The first read on a restarted member sees every write that was acknowledged before the member started."""

import asyncio
import inspect
import math
import queue
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.timing import NO_ELECTIONS, STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.coordinator import Coordinator, ShardedCoordinator
from tenure.errors import Closed, Timeout

HOUR = 3600
KEY = "shop/price"


@dataclass
class Shop:
    price: int = 0


@pytest.fixture(scope="module")
def cluster():
    with Network() as network, LocalCluster(3, config=NO_ELECTIONS, network=network) as members:
        yield members


@pytest.fixture
def leader(cluster):
    """Stop member 3 while the store is empty, and return the leader's store."""
    if 3 in cluster.running():
        cluster.stores[3].delete(KEY, *cluster.stores[3].keys())
        cluster.engines[3].take_snapshot()  # so that it restarts with the keys deleted
        cluster.stop(3)
    return cluster.stores[1]


async def resolve(result):
    return await result if inspect.isawaitable(result) else [item async for item in result]


def first_call(cluster, read):
    """Restart member 3 and return `read(store)`. The member stays isolated until the read needs a quorum or returns."""

    def call():
        result = read(cluster.stores[3])
        if inspect.isawaitable(result) or hasattr(result, "__anext__"):
            return asyncio.run(resolve(result))
        return list(result) if hasattr(result, "__next__") else result

    cluster.network.cut(*cluster.network.links_of(3))
    fence = cluster.start(3).try_lease_read.__self__
    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(call)
        try:
            wait_until(lambda: future.done() or any(fence.read_counts()), "the read has begun")
        finally:
            cluster.network.heal()
        return future.result()


def read_in(block):
    with block as state:
        return state.get(KEY)


async def read_in_async(block):
    async with block as state:
        return state.get(KEY)


async def apply_to(awaitable, function):
    return function(await awaitable)


APIS = {
    "store": lambda store: store,
    "aio": lambda store: store.aio,
    "json": lambda store: store.json,
    "aio.json": lambda store: store.aio.json,
}
COMMON_READS = {  # (read, expected bytes result, expected JSON result)
    "get": (lambda api: api.get(KEY), b"7", 7),
    "get with max_age": (lambda api: api.get(KEY, max_age=math.inf), b"7", 7),
    "get_many": (lambda api: api.get_many([KEY]), [b"7"], [7]),
    "get_many with max_age": (lambda api: api.get_many([KEY], max_age=math.inf), [b"7"], [7]),
    "exists": (lambda api: api.exists(KEY), True, True),
    "ttl": (lambda api: api.ttl(KEY), math.inf, math.inf),
    "keys": (lambda api: api.keys(), [KEY.encode()], [KEY.encode()]),
    "items": (lambda api: api.items(), [(KEY.encode(), b"7")], [(KEY.encode(), 7)]),
    "items with max_age": (lambda api: api.items(max_age=math.inf), [(KEY.encode(), b"7")], [(KEY.encode(), 7)]),
}
OTHER_READS = {
    "len": (len, 1),
    "len of a coordinator's keys": (lambda store: len(store.coordinator.kv), 1),
    "truth of sharded keys": (lambda store: bool(ShardedCoordinator.over(store.engine).kv), True),
    "in": (lambda store: KEY in store, True),
    "in json": (lambda store: KEY in store.json, True),
    "subscript": (lambda store: store[KEY], b"7"),
    "json subscript": (lambda store: store.json[KEY], 7),
    "snapshot": (lambda store: read_in(store.snapshot()), b"7"),
    "snapshot with max_age": (lambda store: read_in(store.snapshot(max_age=math.inf)), b"7"),
    "aio.snapshot": (lambda store: apply_to(store.aio.snapshot(), read_in), b"7"),
    "aio.snapshot with max_age": (lambda store: apply_to(store.aio.snapshot(max_age=math.inf), read_in), b"7"),
    "transaction": (lambda store: read_in(store.transaction()), b"7"),
    "aio.transaction": (lambda store: read_in_async(store.aio.transaction()), b"7"),
    "run": (lambda store: store.run(lambda transaction: transaction.get(KEY)), b"7"),
    "aio.run": (lambda store: store.aio.run(lambda transaction: transaction.get(KEY)), b"7"),
    "settings": (lambda store: store.settings("shop/", Shop).price, 7),
    "aio.settings": (lambda store: apply_to(store.aio.settings("shop/", Shop), lambda shop: shop.price), 7),
}
both_apis = pytest.mark.parametrize("api", ["store", "aio"])


@pytest.mark.parametrize("api", APIS)
@pytest.mark.parametrize("name", COMMON_READS)
def test_first_read_through_each_api_sees_missed_writes(cluster, leader, api, name):
    read, as_bytes, as_json = COMMON_READS[name]
    leader[KEY] = b"7"
    assert first_call(cluster, lambda store: read(APIS[api](store))) == (as_json if "json" in api else as_bytes)


@pytest.mark.parametrize("name", OTHER_READS)
def test_indirect_first_read_sees_missed_writes(cluster, leader, name):
    read, expected = OTHER_READS[name]
    leader[KEY] = b"7"
    assert first_call(cluster, read) == expected


@both_apis
def test_restarted_member_reports_the_current_lock_owner(cluster, leader, api):
    def owner(store):
        cluster.network.heal()  # this read goes to the leader, so `first_call` cannot see it begin
        return APIS[api](store).lock("export").owner()

    with leader.lock("export", ttl=HOUR) as lock:
        assert first_call(cluster, owner).token == lock.token


@both_apis
def test_restarted_member_reports_the_current_semaphore_owners(cluster, leader, api):
    def owners(store):
        cluster.network.heal()
        return APIS[api](store).semaphore("pool", 2).owners()

    with leader.semaphore("pool", 2, ttl=HOUR) as permit:
        assert [owner.token for owner in first_call(cluster, owners)] == [permit.token]


@both_apis
def test_peek_limit_on_a_restarted_member_sees_missed_hits(cluster, leader, api):
    assert leader.limit(api, 1, per=HOUR)
    assert not first_call(cluster, lambda store: APIS[api](store).peek_limit(api, 1, per=HOUR))


def test_watch_on_a_restarted_member_starts_after_missed_writes(cluster, leader):
    def next_value(store):
        with store.watch(KEY) as changes:
            leader[KEY] = b"new"
            return next(changes).value

    leader[KEY] = b"missed"
    assert first_call(cluster, next_value) == b"new"


def test_len_times_out_until_the_member_has_caught_up():
    with LocalCluster(2) as pair:
        pair.stop_all(graceful=False)
        pair.start(2, config=replace(STABLE, call_timeout_s=0.05))
        for _ in range(2):
            with pytest.raises(Timeout):
                len(pair.stores[2])


@pytest.mark.parametrize("reads", ["lease", "read_index"])
def test_len_on_a_follower_counts_every_acknowledged_write_or_fails(reads):
    with LocalCluster(2, config=replace(STABLE, reads=reads)) as pair:
        for count in range(1, 100):
            pair.stores[1][f"order/{count}"] = b"paid"
            assert len(pair.stores[2]) == count
        pair.stores[2].close()
        with pytest.raises(Closed):
            len(pair.stores[2])


def test_len_works_in_a_leadership_callback_of_a_single_member(tmp_path):
    with tenure.open(tmp_path, config=STABLE) as store:
        store[KEY] = b"7"
    counts = queue.SimpleQueue()
    with tenure.open(tmp_path, config=STABLE) as store:
        store.coordinator.on_leadership_change(lambda _: counts.put(len(store)))
        assert counts.get(timeout=HANG_S) == 1


def test_len_waits_for_a_replacement_member_to_catch_up(cluster, leader):
    """A store calls `move_to` like this when it reopens a failed member."""

    def count_after_moving(store):
        keys._groups.sole_backend.move_to(store.coordinator, store.engine.state_machine)
        return len(keys)

    keys = Coordinator(cluster.engines[2], close_engine=False).kv
    keys[KEY] = b"7"
    assert len(keys) == 1
    assert first_call(cluster, count_after_moving) == 1
