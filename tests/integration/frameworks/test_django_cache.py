"""`TenureCache` on each kind of store, compared with Django's `RedisCache` on a real redis-server."""

import asyncio
import copy
import json
import pickle
import shutil
import subprocess
import sys
import time
import warnings
from dataclasses import replace
from unittest import mock

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_port
from tests.harness.processes import Process
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.store.ways import WAYS

import tenure
from tenure.errors import InvalidArgument, Timeout

pytest.importorskip("django")
redis = pytest.importorskip("redis")

from django.core.cache.backends.base import BaseCache  # noqa: E402
from django.core.cache.backends.redis import RedisCache  # noqa: E402

from tenure._api.databases import Database  # noqa: E402
from tenure.django._stores import opened  # noqa: E402
from tenure.django.cache import TenureCache  # noqa: E402


def cache_over(store, **options):
    opened[str(id(store))] = store
    return TenureCache(str(id(store)), {"OPTIONS": options})


@pytest.fixture(autouse=True)
def forget_stores():
    with mock.patch.dict(opened):
        yield


@pytest.fixture(scope="module", params=WAYS)
def store(request, tmp_path_factory):
    with WAYS[request.param].open(tmp_path_factory.mktemp("way") / "data") as made:
        yield made


@pytest.fixture(scope="module")
def theirs(tmp_path_factory):
    if shutil.which("redis-server") is None:
        pytest.skip("no redis-server is installed")
    port, folder = free_port(), tmp_path_factory.mktemp("redis")
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
    with Process(command, log=folder / "log", cwd=folder):
        cache = RedisCache(f"redis://127.0.0.1:{port}/1", {})
        try:
            wait_until(lambda: outcome(cache, "clear") is True)
            yield cache
        finally:
            cache._cache.get_client().connection_pool.disconnect()


def outcome(cache, name, *arguments):
    """Call a cache method, normalizing backend-specific errors."""
    try:
        result = getattr(cache, name)(*arguments)
        return asyncio.run(result) if asyncio.iscoroutine(result) else result
    except InvalidArgument, redis.RedisError:
        return "refused"
    except (ValueError, TypeError) as error:
        return str(error)


KEYS = st.sampled_from(["a", "b", "é", 7])
VALUES = st.sampled_from([0, 1, -5, 2**63 - 1, 2**70, True, None, 1.5, "", "7", b"\x80", [1, {"a": ()}]])
TIMEOUTS = st.sampled_from([None, 0, -1, 0.9, 1000, 5000.5])
VERSIONS = st.sampled_from([None, None, 2])
CALLS = st.one_of(
    st.tuples(st.sampled_from(["set", "add", "get_or_set", "aset"]), KEYS, VALUES, TIMEOUTS, VERSIONS),
    st.tuples(st.sampled_from(["set", "add", "get", "aget"]), KEYS, VALUES),
    st.tuples(st.sampled_from(["delete", "has_key", "touch", "incr_version", "aincr"]), KEYS),
    st.tuples(st.just("touch"), KEYS, TIMEOUTS, VERSIONS),
    st.tuples(st.sampled_from(["incr", "decr"]), KEYS, st.sampled_from([1, -3, 2**62]), VERSIONS),
    st.tuples(st.just("set_many"), st.dictionaries(KEYS, VALUES), TIMEOUTS, VERSIONS),
    st.tuples(st.sampled_from(["get_many", "delete_many"]), st.lists(KEYS, max_size=3), VERSIONS),
    st.tuples(st.just("clear")),
)


@pytest.mark.long(keep=1)
@settings(max_examples=30, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.lists(CALLS, min_size=8, max_size=25))
def test_results_and_stored_data_match_redis_cache(store, theirs, calls):
    ours, client = cache_over(store), theirs._cache.get_client()
    for call in [("clear",), *calls]:
        name = "incr" if call[0] == "aincr" else call[0]  # `RedisCache.aincr` reads and then writes, with a new TTL
        assert repr(outcome(ours, *call)) == repr(outcome(theirs, name, *call[1:])), call
    data = Database(store._groups.backends[0], 1)
    for key in (f":{version}:{key}".encode() for version in (1, 2, 3) for key in ("a", "b", "é", 7)):
        assert data.get(key, None) == client.get(key)
        assert abs((data.ttl_ms(key) or -2) - client.pttl(key)) < 100_000


def test_clear_affects_neither_other_databases_nor_watches(store):
    cache, other = cache_over(store), cache_over(store, database=2)
    cache.set_many(dict.fromkeys(range(2500), 1))
    other.set(1, "session")
    with store.watch(":1:") as changes:
        store[":1:1"] = b"own"
        assert cache.clear() is True
        store[":1:2"] = b"later"
        assert {changes.next(HANG_S).value for _ in range(2)} == {b"own", b"later"}
    assert (cache.get_many(range(2500)), other.get(1), store[":1:1"]) == ({}, "session", b"own")


@pytest.mark.parametrize("max_age", [None, 0.001])
def test_expired_key_is_never_returned(store, max_age):
    cache = cache_over(store, max_age=max_age)
    for read in (lambda: cache.get("a"), lambda: cache.get_many(["a"]), lambda: cache.has_key("a")):
        cache._data.write(b"SET", b":1:a", b"1", b"PX", b"10")
        time.sleep(0.02)  # past the TTL; removal takes up to 0.1 s
        assert not read()


def test_reads_are_local_on_the_leader_and_with_max_age_on_a_follower():
    with LocalCluster(3) as cluster:
        leader, follower = cluster.leader, cluster.followers[0]
        cache_over(follower).set("a", [1])
        for reader, options in ((leader, {}), (follower, {"max_age": 3600})):
            cache = cache_over(reader, **options)
            wait_until(lambda cache=cache: cache._data.get_now(b":1:a", cache.max_age_s) == cache._dumps([1]))
        for id in set(cluster.engines) - {follower.engine.member_id}:
            cluster.kill(id)
        assert (cache.get("a"), cache.get_many(["a"]), asyncio.run(cache.aget("a"))) == ([1], {"a": [1]}, [1])
        with pytest.raises(Timeout):
            cache_over(follower, timeout=0.05).get("a")


def test_reads_under_a_lease_use_the_fast_path_and_return_fresh_copies():
    with LocalCluster(1, config=STABLE) as cluster:
        store = cluster.leader
        opened["here"] = store
        cache = TenureCache("here", {"KEY_FUNCTION": lambda key, prefix, version: f"{key}/{version}"})
        store["a/1"] = b"of database 0"
        cache.set("a", [1], 1000)
        cache.set("a", [2], None, version=2)

        def answers():
            cache.get("a").append(0)
            found = cache.get("a"), cache.get("a", version=2), cache.get("b", 7), asyncio.run(cache.aget("a"))
            return *found, cache.get_many(["a", "b"]), cache.has_key("a"), cache.has_key("b"), cache.ttl("a", 2)

        def need_no_general_path():
            with mock.patch.object(cache, "_data", wraps=cache._data) as general:
                assert answers() == ([1], [2], 7, [1], {"a": [1]}, True, False, None)
            return not general.mock_calls

        wait_until(need_no_general_path)


@pytest.mark.parametrize("max_age", [None, 0, 0.001])
def test_cache_never_returns_a_value_older_than_max_age(max_age):
    with LocalCluster(3, config=STABLE) as cluster:
        follower = cluster.followers[0]
        cache_over(follower).set("a", 1)
        assert cache_over(follower).get("a") == 1
        for id in set(cluster.engines) - {follower.engine.member_id}:
            cluster.kill(id)
        cache = cache_over(follower, max_age=max_age, timeout=0.05)
        reads = (cache.get, cache.has_key, lambda key: cache.get_many([key]), lambda key: asyncio.run(cache.aget(key)))
        time.sleep(0.01)
        for read in (cache.get, *reads):  # the first call opens the store, so it skips the fast path
            with pytest.raises(Timeout):
                read("a")


def test_an_unused_cache_can_be_copied_and_pickled():
    cache = TenureCache("", {"KEY_PREFIX": "shop"})
    assert [one.key_prefix for one in (copy.deepcopy(cache), pickle.loads(pickle.dumps(cache)))] == ["shop"] * 2


def test_key_validation_warnings_match_django():
    def warned(cache, key):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            cache.validate_key(key)
        return [(one.category, str(one.message)) for one in caught]

    ours, djangos = TenureCache("", {}), BaseCache({})
    keys = ["", "a" * 250, "a" * 251, "é" * 250, " " * 251, "\ud800", *(f"a{chr(code)}b" for code in range(256))]
    assert [warned(ours, key) for key in keys] == [warned(djangos, key) for key in keys]


def test_validate_key_from_a_mixin_is_called():
    class Strict(BaseCache):
        def validate_key(self, key):
            raise LookupError(key)

    for bases in ((Strict, TenureCache), (TenureCache, Strict)):
        with pytest.raises(LookupError, match=":1:a"):
            type("Cache", bases, {})("", {}).get("a")


def test_location_selects_the_store_and_values_are_compatible_with_redis_cache(tmp_path):
    with tenure.open(tmp_path, config=STABLE, redis="127.0.0.1:0") as member:
        url = f"tenure://{member.engine.redis_address}"
        TenureCache(url, {}).set("a", {"b": 1})
        TenureCache(url, {"OPTIONS": {"serializer": json}}).set("text", ["é"])
        with opened[url], redis.Redis.from_url(f"redis://{member.engine.redis_address}/1") as client:
            assert RedisCache("", {})._cache._serializer.loads(client.get(":1:a")) == {"b": 1}
            assert json.loads(client.get(":1:text")) == ["é"]


@pytest.mark.parametrize("is_connected", [False, True])
def test_with_a_memory_limit_only_an_evictable_cache_loses_keys(tmp_path, is_connected):
    config = replace(STABLE, max_memory_bytes=4 << 20)
    with (
        tenure.open(tmp_path, config=config, redis="127.0.0.1:0") as member,
        tenure.connect(member.engine.redis_address) as remote,
    ):
        store = remote if is_connected else member
        pages, sessions = cache_over(store), cache_over(store, database=2, evictable=False)
        store["flag"] = b"on"
        sessions.set("alice", "logged in")
        for number in range(200):
            pages.set(f"page:{number}", bytes(20_000))
            pages.set_many({f"part:{number}": bytes(20_000)})
        assert 50 < len(pages.get_many(f"page:{number}" for number in range(200))) < 150
        assert (store["flag"], sessions.get("alice")) == (b"on", "logged in")


DEPLOY = """
import json, sys
from django.conf import settings
from django.core.cache import cache
pages = {"BACKEND": "tenure.django.cache.TenureCache"}
settings.configure(
    TENURE_URL=sys.argv[1], SESSION_ENGINE="django.contrib.sessions.backends." + sys.argv[2], SESSION_CACHE_ALIAS="s",
    CACHES={"default": pages, "s": pages | {"OPTIONS": {"database": 2, **json.loads(sys.argv[3])}}})
for number in range(100):
    cache.set(number, bytes(20_000))
"""


@pytest.mark.parametrize(
    ("engine", "options", "is_kept"),
    [
        ("cache", {}, True),
        ("cache", {"evictable": True}, False),
        ("cached_db", {}, False),
        ("cached_db", {"evictable": False}, True),
    ],
)
def test_cache_only_sessions_are_protected_from_eviction_by_default(tmp_path, engine, options, is_kept):
    with tenure.open(tmp_path, config=replace(STABLE, max_memory_bytes=1 << 20), redis="127.0.0.1:0") as store:
        sessions = cache_over(store, database=2)
        sessions.set("alice", "logged in")
        url = f"tenure://{store.engine.redis_address}"
        subprocess.run([sys.executable, "-c", DEPLOY, url, engine, json.dumps(options)], check=True, timeout=HANG_S)
        assert sessions.has_key("alice") == is_kept


def test_asynchronous_calls_are_as_atomic_as_the_blocking_ones(store):
    async def use():
        await cache.aset("hits", 10, timeout=None)
        totals = await asyncio.gather(*(cache.aincr("hits", 2) for _ in range(8)))
        assert (sorted(totals), await cache.adecr("hits")) == (list(range(12, 27, 2)), 25)
        assert cache._data.ttl_ms(cache._key("hits", None)) == -1
        with pytest.raises((AttributeError, pickle.PicklingError)):
            await cache.aset_many({"first": 1, "second": lambda: None})
        with mock.patch.object(cache._serializer, "loads", side_effect=AssertionError):
            assert (await cache.ahas_key("hits"), await cache.ahas_key("first")) == (True, False)
        with mock.patch.object(cache, "aget", None), mock.patch.object(cache, "adelete", None):
            assert await cache.aget_many(["hits", "first"]) == {"hits": 25}
            await cache.adelete_many(["hits", "first"])
        with pytest.raises(ValueError, match="not found"):
            await cache.aincr("hits")

    cache = cache_over(store)
    asyncio.run(use())
