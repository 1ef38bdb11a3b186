"""`TenureCache` with "fail_open" and "compute_once", and the calls that it shares with django-redis."""

import asyncio
import contextlib
import dataclasses
import math
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest
import redis
from tests.harness.local_cluster import LocalCluster
from tests.harness.postgresql_server import Server
from tests.harness.product_timeouts import OUTAGE, long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.store.ways import WAYS

import tenure
from tenure._api.activity import activity_of
from tenure._api.databases import Database
from tenure._process.forks import PerProcess
from tenure._services.caching import circuit_breaker
from tenure._services.caching.computation import CLAIM_PREFIX
from tenure.errors import InvalidArgument, LockHeld, LockLost, OutcomeUnknown, StoreFull, Timeout
from tenure.testing import Sandbox

pytest.importorskip("django")

from django.core.exceptions import ImproperlyConfigured
from tests.harness.django_caches import cache_over

from tenure.django import _cache_opening
from tenure.django._cache_patterns import compile_pattern
from tenure.django._stores import opened
from tenure.django.cache import TenureCache


@pytest.fixture(autouse=True)
def forget_stores():
    with mock.patch.dict(opened):
        yield


@pytest.fixture(scope="module", params=["member", "connection", "postgresql", "sandbox", "plain sandbox", "memory"])
def store(request, tmp_path_factory):
    with WAYS[request.param].open(tmp_path_factory.mktemp("way") / "data") as made:
        yield made


def check_outage(cache):
    assert (cache.get("a", 7), cache.get_many(["a"]), cache.has_key("a"), cache.ttl("a")) == (7, {}, False, 0)
    assert [cache.set("a", 2), cache.add("b", 2), cache.touch("a"), cache.delete("a")] == [False] * 4
    assert (cache.set_many({"a": 2}), cache.delete_many(["a"]), cache.clear()) == (["a"], False, False)
    assert (cache.delete_pattern("*"), cache.get_or_set("b", lambda: 3)) == (None, 3)
    assert [asyncio.run(one) for one in (cache.aget("b", 7), cache.aget_or_set("b", lambda: 4))] == [7, 4]
    for call in (cache.incr, lambda key: cache.lock(key).acquire()):
        with pytest.raises((Timeout, OutcomeUnknown)):
            call("a")


@pytest.mark.parametrize("compute_once", [False, True])
def test_without_a_majority_only_the_first_call_waits(caplog, compute_once):
    with LocalCluster(3, config=OUTAGE) as cluster:
        store = cluster.leader
        cache_over(store).set("a", 1)
        for id in cluster.follower_ids():
            cluster.kill(id)
        wait_until(lambda: store.engine.try_lease_read() is None)
        assert cache_over(store, fail_open=True).get("a") is None
        patient = cache_over(store, fail_open=True, compute_once=compute_once, timeout=math.inf)
        check_outage(patient)
        activity = activity_of(store._backend)
        assert (caplog.text.count("cache reads will miss"), activity.cache_outages.total) == (1, 1)
        assert min(activity.cache_failed_reads.total, activity.cache_failed_writes.total) >= 5
        cluster.start_all()
        cluster.elect(1)
        wait_until(lambda: "old values may be served" in caplog.text, "the probe ends the outage")
        assert (patient.get("a"), patient.set("a", 2)) == (1, True)


@pytest.mark.parametrize("timeout", [None, 600])
def test_lock_during_an_outage_raises_and_makes_later_calls_fail_fast(monkeypatch, timeout):
    monkeypatch.setattr("tenure._services.locks.acquisitions.GRACE_S", 0.1)
    with LocalCluster(3, config=OUTAGE) as cluster:
        cache = cache_over(cluster.leader, fail_open=True, timeout=math.inf)
        for id in cluster.follower_ids():
            cluster.kill(id)
        with pytest.raises((Timeout, OutcomeUnknown)):
            cache.lock("job", timeout=timeout).acquire()
        assert cache.set("a", 1) is False


def test_reads_miss_during_an_outage_even_under_a_lease():
    with LocalCluster(1) as cluster:
        cache = cache_over(cluster.leader, fail_open=True, timeout=HANG_S)  # a real outage's probe would interfere
        cache_over(cluster.leader).set("a", 1)
        wait_until(lambda: cache.get("a") == 1)
        outage = circuit_breaker.get_circuit_breaker(cluster.leader._backend)
        with mock.patch.multiple(outage, _skips_reads=True, _probe_checked_at=math.inf):
            assert (cache.get("a"), cache.get_many(["a"]), cache.has_key("a")) == (None, {}, False)
            assert asyncio.run(cache.aget("a")) is None


def test_cache_misses_while_postgresql_is_down_and_then_recovers():
    with Server() as server, tenure.open(server.url) as store:
        cache = cache_over(store, fail_open=True)
        cache_over(store).set("a", 1)
        server.crash()
        wait_until(lambda: cache.get("a") is None)
        check_outage(cache)
        server.start()
        wait_until(lambda: cache.get("a") == 1)


def test_failed_store_open_is_retried_in_the_background(monkeypatch):
    threads, is_back = [], threading.Event()

    def store_of(location):
        threads.append(threading.current_thread())
        if not is_back.is_set():
            raise Timeout("no answer")
        return opened.setdefault(location, Sandbox().store)

    monkeypatch.setattr(_cache_opening, "store_of", store_of)
    cache = TenureCache("away", {"OPTIONS": {"fail_open": True, "compute_once": True}})
    check_outage(cache)
    assert threads.count(threading.current_thread()) == 1
    is_back.set()
    wait_until(lambda: cache.set("a", 1))
    wait_until(lambda: "away" not in _cache_opening.unreachable.get(), "the background has stopped trying")


def test_without_background_threads_a_later_call_detects_recovery(monkeypatch):
    for module in ("_process.background", "_services.caching.circuit_breaker", "django._cache_opening"):
        monkeypatch.setattr(sys.modules[f"tenure.{module}"], "may_keep_threads", lambda: False)
    monkeypatch.setattr(circuit_breaker, "SLOW_FAILURE_S", 0)
    monkeypatch.setattr(circuit_breaker, "COOLDOWN_WITHOUT_PROBE_S", math.inf)
    monkeypatch.setattr(
        circuit_breaker.CircuitBreaker, "_start_probe", lambda *_: None
    )  # an earlier test's thread may still run
    box = Sandbox()
    monkeypatch.setattr(_cache_opening, "store_of", mock.Mock(side_effect=[Timeout("no answer"), box.store]))
    monkeypatch.setattr(_cache_opening, "background", mock.Mock())  # prevents opening a real store after the test
    monkeypatch.setattr(_cache_opening, "unreachable", PerProcess(dict))
    cache = TenureCache("away", {"OPTIONS": {"fail_open": True}})
    assert [cache.set("a", 1), cache.set("a", 1)] == [False, True]
    with box.unavailable():
        assert cache.get("a") is None
    assert cache.get("a") is None
    monkeypatch.setattr(circuit_breaker, "COOLDOWN_WITHOUT_PROBE_S", 0)
    assert (cache.get("a"), cache.set("a", 2)) == (1, True)


def test_outages_raise_without_fail_open_and_usage_errors_always_raise():
    box = Sandbox()
    cache = cache_over(box.store, compute_once=True)
    with box.unavailable():
        for call in (cache.get, cache.delete, lambda key: cache.get_or_set(key, int)):
            with pytest.raises(Timeout):
                call("a")
    cache.set("a", "text")
    with pytest.raises(InvalidArgument):
        cache_over(box.store, fail_open=True).incr("a")


def test_callers_of_get_or_set_share_one_computation(store):
    cache, runs = cache_over(store, compute_once=True), []
    cache.clear()
    barrier = threading.Barrier(4)

    def call(number):
        barrier.wait(HANG_S)
        arguments = ("a", lambda: runs.append(None), 500)
        return asyncio.run(cache.aget_or_set(*arguments)) if number % 2 else cache.get_or_set(*arguments)

    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(call, range(4))) == [None] * 4
    assert (len(runs), cache.get("a", "missing")) == (1, None)
    assert 300 < cache.ttl("a") <= 500


def test_in_flight_computation_does_not_undo_a_deletion(store):
    cache = cache_over(store, compute_once=True)
    cache.clear()
    for name, *arguments in [
        ("delete", "a"),
        ("delete_many", ["a"]),
        ("delete_pattern", "a*"),
        ("clear",),
        ("set", "a", 1, 0),
        ("set_many", {"a": 1}, 0),
    ]:
        assert cache.get_or_set("a", lambda: [getattr(cache, name)(*arguments), "old"][1]) == "old"  # noqa: B023
        assert not cache.has_key("a"), name
    assert cache.get_or_set("a", lambda: [cache.set("a", "new"), "old"][1]) == cache.get("a") == "new"


@pytest.mark.parametrize(
    "change",
    [
        (),
        ("delete", "a"),
        ("delete_pattern", "a*"),
        ("clear",),
        ("set", "a", 7, 5),
        ("set_many", {"a": 7}, 5),
        ("incr", "a"),
        ("touch", "a", 0),
    ],
    ids=str,
)
def test_stale_option_serves_expired_but_not_invalidated_results(change):
    box = Sandbox()
    cache = cache_over(box.store, compute_once=True, stale=60)
    assert cache.get_or_set("a", lambda: 1, 5) == 1
    if change:
        getattr(cache, change[0])(*change[1:])
    box.advance(6)
    assert cache.get("a") is None
    # A call from inside the computation would wait for itself, so without a previous value it computes.
    assert cache.get_or_set("a", lambda: [cache.get_or_set("a", lambda: 2, 5)], 5) == [2 if change else 1]


def test_ttl_and_delete_pattern_respect_key_prefix_and_version(store):
    cache, other = cache_over(store, "[s]*"), cache_over(store, "site")
    cache.clear()
    for one in (cache, other):
        one.set_many(dict.fromkeys(["user:1", "user:22", "users"], 1), None)
    cache.set("user:1", 1, 5000, version=2)
    assert (cache.ttl("user:1"), cache.ttl("missing")) == (None, 0)
    assert 4800 < cache.ttl("user:1", version=2) <= 5000
    assert [cache.delete_pattern("user:?"), cache.delete_pattern("user:*"), cache.delete_pattern("*", 2)] == [1, 1, 1]
    assert (cache.get("users"), other.delete_pattern("*")) == (1, 3)


@pytest.mark.parametrize(
    ("pattern", "matches"),
    [
        (rb"a*", [b"a", b"a*", b"ab", b"abab", b"a\n"]),
        (rb"a\*", [b"a*"]),
        (rb"*a*b", [b"ab", b"abab"]),
        (rb"a[c-a]", [b"ab"]),
        (rb"a[^b*]", [b"a\n"]),
        (rb"?", [b"a", b"["]),
        (rb"[", [b"["]),
        (rb"[a][b", []),
        (rb"[\]", []),
    ],
)
def test_glob_pattern_matches_the_expected_keys(pattern, matches):
    prefix, expression = compile_pattern(pattern)
    keys = [b"a", b"a*", b"ab", b"abab", b"a\n", b"["]
    assert [key for key in keys if key.startswith(prefix) and expression.fullmatch(key)] == matches


@pytest.mark.parametrize("piece", [b"[", b"[\\]", b"a"])
def test_long_pattern_is_compiled_in_linear_time(piece):
    """A quadratic parser would take many minutes."""
    prefix, expression = compile_pattern(piece * 200_000)
    assert prefix == piece.replace(b"\\", b"") * 200_000
    assert expression.fullmatch(prefix)


@pytest.mark.parametrize("timeout", [None, 600])
def test_cache_lock_supports_the_redis_py_lock_api(store, timeout):
    cache = cache_over(store)
    other = cache.lock("job", timeout=timeout, blocking_timeout=0.01)
    with cache.lock("job", timeout=timeout) as held:
        cache.clear()
        assert (held.owned(), held.extend(5), held.reacquire()) == (True, True, True)
        assert (other.locked(), other.owned(), other.acquire(blocking=False)) == (True, False, False)
        with pytest.raises(LockHeld), other:
            pass
        with pytest.raises(InvalidArgument, match="not held"):
            other.release()
    assert not other.locked()
    assert other.acquire()
    other.release()


@pytest.mark.parametrize("timeout", [None, 600])
def test_block_of_a_lost_cache_lock_raises_unless_it_has_its_own_exception(timeout):
    box = Sandbox()
    lock = cache_over(box.store).lock("job", timeout=timeout)

    def lose():
        with box.unavailable():
            box.advance(700)
        box.advance(1)

    with pytest.raises(LockLost), lock:
        lose()
    with pytest.raises(KeyError), lock:  # noqa: PT012
        lose()
        raise KeyError


@pytest.mark.parametrize("timeout", [None, 600])
def test_lost_cache_lock_can_be_neither_extended_nor_released(timeout):
    box = Sandbox()
    lock = cache_over(box.store).lock("job", timeout=timeout)
    lock.acquire()
    with box.unavailable():
        box.advance(700)
    box.advance(1)
    with pytest.raises(InvalidArgument, match="not held"):
        lock.extend(5)
    with pytest.raises(InvalidArgument, match=r"has expired|was lost"):
        lock.release()
    assert lock.acquire(blocking=False)
    lock.release()


@pytest.mark.parametrize("version", [1, "v2"])
def test_clear_keeps_the_keys_of_other_clients_under_the_same_prefix(store, version):
    cache, data = cache_over(store, "shop", database=3), Database(store._backend, 3)
    cache.version, others = version, [b"shop:celery-task-meta-1", b"shop:queue:1:lock", b"shops:1:page"]
    for key in others:
        data.write(b"SET", key, b"kept")
    for other_version in (None, -7, 30):
        cache.set("page", 1, version=other_version)
    cache.clear()
    assert sorted(data.keys(b"")) == others


def configure_caches(monkeypatch, store, **aliases):
    opened["store"] = store
    configured = [(alias, TenureCache, {"LOCATION": "store", **params}) for alias, params in aliases.items()]
    monkeypatch.setattr("tenure.django.cache.configured_caches", lambda: configured)
    monkeypatch.setattr("tenure.django.cache.has_sessions", lambda alias: False)
    return [TenureCache("store", params) for *_, params in configured]


@pytest.fixture
def small_store(tmp_path):
    with tenure.open(tmp_path, config=dataclasses.replace(STABLE, max_memory_bytes=1 << 20)) as store:
        yield store


def overfill(cache):
    for number in range(40):
        cache.set(f"page{number}", bytes(50_000))


UNVERSIONED = {"KEY_FUNCTION": lambda key, prefix, version: key}


@pytest.mark.parametrize(
    ("params", "evicted"),
    [
        ({}, "entries"),
        ({"KEY_PREFIX": "site", "OPTIONS": {"database": 1, "evictable": True}}, "entries"),
        ({"OPTIONS": {"evictable": False}}, "nothing"),
        (UNVERSIONED | {"OPTIONS": {"database": 1}}, "nothing"),
        (UNVERSIONED | {"OPTIONS": {"evictable": True}}, "nothing"),
        (UNVERSIONED | {"OPTIONS": {"database": 1, "evictable": True}}, "all"),
        ({"VERSION": "v2", "OPTIONS": {"database": 1, "evictable": True}}, "all"),
    ],
)
def test_other_keys_are_evicted_only_if_a_cache_with_custom_keys_claims_the_database(
    small_store, monkeypatch, params, evicted
):
    (neighbour := Database(small_store._backend, 1)).write(b"SET", b"order:42:status", b"paid")
    [cache] = configure_caches(monkeypatch, small_store, default=params)
    with pytest.raises(StoreFull) if evicted == "nothing" else contextlib.nullcontext():
        overfill(cache)
    assert neighbour.write(b"EXISTS", b"order:42:status") == (evicted != "all")


def test_cache_writes_beside_one_with_a_key_function(small_store, monkeypatch):
    default, custom = configure_caches(monkeypatch, small_store, default={}, custom=UNVERSIONED)
    custom.set("thumbnail", 1)
    overfill(default)


def test_entries_under_an_earlier_key_prefix_are_still_evicted(small_store):
    for prefix in ("monday", "tuesday"):
        overfill(cache_over(small_store, prefix))
    assert cache_over(small_store, "tuesday").has_key("page39")


def test_prefix_that_the_store_cannot_keep_fails_no_call_and_is_logged(small_store, monkeypatch, caplog):
    monkeypatch.setattr("tenure._services.caching.computation.warned_at", {})
    cache = cache_over(small_store, "p" * 501)
    monkeypatch.setattr(cache, "validate_key", lambda key: None)
    cache.set("page", 1)
    assert (cache.get("page"), "at most 500 bytes" in caplog.text) == (1, True)


def test_list_of_evictable_databases_omits_marks_and_can_be_written_back(tmp_path):
    config = dataclasses.replace(STABLE, max_memory_bytes=1 << 20, evictable_databases=(4,))
    with (
        tenure.open(tmp_path, redis="127.0.0.1:0", config=config) as store,
        redis.Redis.from_url(f"redis://{store.engine.redis_address}/1") as broker,
    ):
        (cache := cache_over(store)).set("page", 1)
        broker.rpush("celery", "task")
        for mark in ((3, "YES"), (4, "NO")):
            broker.execute_command("TENURE.EVICTABLE", *mark)
        assert broker.config_get("evictable-databases") == {"evictable-databases": "3,4"}
        broker.config_set("evictable-databases", "2,4")
        assert broker.config_get("evictable-databases") == {"evictable-databases": "2,4"}
        overfill(cache)
        assert broker.llen("celery") == 1


def test_clear_keeps_the_entries_of_other_caches_or_is_refused(monkeypatch):
    def configure(**aliases):
        configured = [(alias, TenureCache, {"LOCATION": "store", **params}) for alias, params in aliases.items()]
        monkeypatch.setattr("tenure.django.cache.configured_caches", lambda: configured)
        return [TenureCache("store", params) for *_, params in configured]

    opened["store"] = Sandbox().store
    monkeypatch.setattr("tenure.django.cache.has_sessions", lambda alias: alias == "sessions")
    caches = configure(default={"KEY_PREFIX": "site"}, sessions={"KEY_PREFIX": "site:sessions"}, other={})
    for cache in caches:
        cache.set("key", 1)
    caches[0].clear()
    assert [cache.get("key") for cache in caches] == [None, 1, 1]
    with pytest.raises(ImproperlyConfigured, match="end all sessions"):
        configure(default={}, sessions={})[0].clear()
    custom = {"KEY_FUNCTION": lambda key, prefix, version: key}
    with pytest.raises(ImproperlyConfigured, match="KEY_FUNCTION"):
        configure(default=custom)[0].clear()
    [cache] = configure(default=custom | {"OPTIONS": {"database": 3}})
    cache.set("key", 1)
    assert (cache.clear(), cache.get("key"), caches[1].get("key")) == (True, None, 1)


def test_lock_with_a_timeout_is_not_renewed_automatically():
    box = Sandbox()
    first, second = (cache_over(box.store).lock("job", timeout=600, blocking=False) for _ in range(2))
    assert first.acquire()
    first.extend(600)
    box.advance(700)
    assert not second.acquire()
    box.advance(600)
    assert second.acquire()
    with pytest.raises(InvalidArgument, match="not held"):
        first.release()
    assert second.owned()
    box.reset()


@pytest.mark.parametrize("error", [KeyboardInterrupt, OutcomeUnknown])
def test_lock_is_released_if_acquire_gets_no_reply(error):
    store = Sandbox().store
    lock, send = cache_over(store).lock("job", timeout=10 * HANG_S, blocking=False), store._backend.send

    def unanswered(*arguments):
        send(*arguments)
        raise error

    with mock.patch.object(store._backend, "send", unanswered), pytest.raises(error):
        lock.acquire()
    wait_until(lambda: not lock.locked())


@pytest.mark.parametrize("call", [TenureCache.clear, lambda cache: cache.delete_pattern("*")], ids=["clear", "pattern"])
@pytest.mark.parametrize(("is_claimed", "error"), [(False, Timeout), (True, OutcomeUnknown)])
def test_failed_deletion_reports_whether_it_has_deleted_a_claim(tmp_path, monkeypatch, call, is_claimed, error):
    def list_only_claims(data, prefix):
        if not prefix.startswith(CLAIM_PREFIX):
            raise Timeout("the group has gone")
        return list_keys(data, prefix)

    list_keys = Database.keys
    with tenure.open(tmp_path, config=STABLE) as store:
        cache = cache_over(store, compute_once=True)
        if is_claimed:
            cache._data.write(b"SET", CLAIM_PREFIX + b":1:page", b"token")
        monkeypatch.setattr(Database, "keys", list_only_claims)
        with pytest.raises(error, match="the group has gone"):
            call(cache)
