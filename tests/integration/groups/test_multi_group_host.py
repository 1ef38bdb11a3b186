"""A store sharded over one host's groups: key routing, listings, and clients limited to the first group."""

import asyncio
import dataclasses
import logging
import random
import subprocess
import sys
import time

import pytest
import redis
from tests.harness.group_commands import run
from tests.harness.local_cluster import LocalCluster
from tests.harness.speed import fast_enough
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._services.limits.windows import COUNTER_PREFIX
from tenure._services.schedules.records import RECORD_PREFIX, REQUEST_PREFIX
from tenure.adapters import dynamodb
from tenure.coordinator import ShardedCoordinator
from tenure.errors import Closed, InvalidArgument
from tenure.testing import Cluster


@pytest.fixture
def engine():
    with LocalCluster(1, groups=5, redis=True) as cluster:
        yield cluster.engines[1]


def warnings_in(caplog, event):
    return [one.getMessage() for one in caplog.records if getattr(one, "event", None) == event]


def python_calls(function):
    calls = []
    sys.setprofile(lambda frame, event, _: event == "call" and calls.append(frame.f_code.co_name))
    try:
        function()
    finally:
        sys.setprofile(None)
    return calls[1:]


def test_fast_path_reads_and_writes_use_the_same_key_routing(engine):
    coordinator, draw = ShardedCoordinator.over(engine), random.Random(1)
    store = coordinator.kv
    keys = {bytes(draw.choices(b"{}ab\0\xff", k=size)) for size in range(20) for _ in range(12)}
    keys |= {draw.randbytes(size) for size in range(70)} | {"größe", "{ü}x"}
    for key in keys:
        store[key] = repr(key).encode()
    for key in keys:
        assert (store.get(key), key in store, store.ttl(key)) == (repr(key).encode(), True, float("inf"))
    wait_until(lambda: python_calls(lambda: (store.get("größe"), store.exists(b"none"))) == [])
    assert store.get(bytearray(b"none"), b"default") == b"default"
    with pytest.raises(InvalidArgument):
        store.get(7)
    coordinator.close()
    with pytest.raises(Closed):
        store.get("größe")


@pytest.mark.speed
def test_sharded_get_is_nearly_as_fast_as_a_single_group_get(engine):
    coordinator, key = ShardedCoordinator.over(engine), b"session:0123456789"
    coordinator.kv[key] = b"value"

    def seconds(get):
        began = time.thread_time()
        for _ in range(20_000):
            get(key)
        return time.thread_time() - began

    ratio = sorted(seconds(coordinator.kv.get) / seconds(coordinator.group_of(key).kv.get) for _ in range(9))[4]
    fast_enough(ratio <= 1.5, f"it takes {ratio:.2f} times as long")


def test_listing_deduplicates_keys_present_in_several_groups(engine):
    coordinator = ShardedCoordinator.over(engine)
    store, keys = coordinator.kv, [b"%02d" % number for number in range(20)]
    for key in keys:
        for group in (0, 4):
            coordinator.groups[group].kv[key] = b"misplaced"
        store[key] = b"owned"
    expected = [(key, b"owned") for key in keys]
    assert list(store.items()) == expected
    assert list(store.items(reverse=True, limit=7)) == expected[:-8:-1]

    async def listed():
        return [item async for item in store.aio.items(limit=7)]

    assert asyncio.run(listed()) == expected[:7]
    stray = next(key for key in keys if coordinator.group_of(key) is coordinator.groups[2])
    del store[stray]
    assert list(store.items(stray)) == [(stray, b"misplaced")], "a key that only other groups have stays listed"


def test_export_fails_if_other_groups_contain_user_keys(engine, tmp_path):
    coordinator = ShardedCoordinator.over(engine)
    export = ("export", f"redis://{engine.redis_address}?client_name=first-group", tmp_path / "keys.rdb", "--replace")
    coordinator.groups[0].kv["near"] = b""
    for group in coordinator.groups[1:]:
        group.kv.set_many({prefix + b"a": b"" for prefix in (COUNTER_PREFIX, RECORD_PREFIX, REQUEST_PREFIX)})
        assert group.kv.cached(ttl=3600, name="double")(lambda n: 2 * n)(1) == 2
    assert "1 keys copied, 0 not copied" in run(*export)
    coordinator.groups[1].kv["far"] = coordinator.groups[4].kv["tenure:limit;"] = b""
    assert "not copied: 2 keys of the other groups: save them with `tenure backup`" in run(*export, exit_code=1)


@pytest.mark.parametrize("groups", [1, 3])
def test_interfaces_limited_to_the_first_group_log_a_warning(caplog, tmp_path, groups):
    caplog.set_level(logging.WARNING)
    config, is_told = dataclasses.replace(STABLE, max_memory_bytes=1 << 24), groups > 1

    def says(event, text):
        found = warnings_in(caplog, event)
        return len([one for one in found if text in one]) == is_told

    with LocalCluster(1, groups=groups, redis=True, config=config) as cluster:
        address = cluster.engines[1].redis_address
        assert says("limit_per_group", "may take 50,331,648 bytes")
        dynamodb.serve(cluster.stores[1], "127.0.0.1:0").close()
        assert says("first_group_only", "DynamoDB clients reach only the first of the 3")
        with redis.Redis.from_url(f"redis://{address}") as client:
            assert client.info().get("groups", 1) == groups

        cluster.stores[1]["key"] = b""
        dump, url = str(tmp_path / "keys.rdb"), f"redis://{address}?client_name=first-group"
        for command, text in (
            (["export", url, dump], "are left out"),
            (["import", dump, url, "--replace"], "imported into that group"),
        ):
            done = subprocess.run(
                [sys.executable, "-m", "tenure", *command], capture_output=True, text=True, check=True
            )
            assert (text in done.stderr) == is_told, done.stderr


def test_clients_that_would_see_only_the_first_group_are_refused(engine):
    with pytest.raises(InvalidArgument, match="use ShardedCoordinator"):
        tenure.Store(engine)
    for use in (lambda store: store.set("key", b""), lambda store: asyncio.run(store.aio.get("key"))):
        with (
            tenure.connect(engine.redis_address, timeout=HANG_S) as store,
            pytest.raises(InvalidArgument, match="5 groups"),
        ):
            use(store)
    with redis.Redis.from_url(f"redis://{engine.redis_address}") as client:
        for command in ("GET key", "SET key 1", "DBSIZE", "KEYS *", "SCAN 0", "FLUSHALL", "MULTI", "EVAL return 0"):
            with pytest.raises(redis.ResponseError, match="CLIENT SETNAME first-group"):
                client.execute_command(*command.split())
        assert (client.ping(), client.publish("news", "")) == (True, 0)


def test_redis_client_that_asks_for_the_first_group_reaches_all_of_its_keys(engine):
    names = [f"order/{number}".encode() for number in range(20)]
    ShardedCoordinator.over(engine).groups[0].kv.set_many(dict.fromkeys(names, b"paid"))
    with redis.Redis.from_url(f"redis://{engine.redis_address}?client_name=first-group") as client:
        assert (client.hset("cart", "apple", 2), client.mget(names), client.dbsize()) == (1, [b"paid"] * 20, 21)


def test_stores_of_a_test_cluster_cover_all_groups():
    with Cluster(1, groups=4, config=STABLE) as cluster:
        spread = ShardedCoordinator.over(cluster.engines[1])
        for number in range(20):
            cluster.leader[f"order/{number}"] = b"paid"
        assert all(len(group.kv) for group in spread.groups)
        assert (len(cluster.leader), cluster.leader.engine) == (20, cluster.engines[1])
        cluster.leader.close()
        with pytest.raises(Closed):
            spread.kv["order/1"] = b""
