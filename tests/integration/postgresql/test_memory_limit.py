"""A store in PostgreSQL refuses to outgrow the memory of its instances, and counts only live keys."""

import time
from dataclasses import replace

import pytest
import redis
from tests.harness.named_clusters import address, run
from tests.harness.timing import STABLE

import tenure
from tenure._api import eviction_marks
from tenure._api.databases import Database
from tenure.errors import StoreFull

pytest.importorskip("psycopg", exc_type=ImportError)

from tenure._postgresql import instance

LIMIT_BYTES = 4_000_000
VALUE = bytes(100_000)


def write_twice_the_limit(store):
    for number in range(2 * LIMIT_BYTES // len(VALUE)):
        store[f"row/{number}"] = VALUE


def open_with_limit(site, limit, **arguments):
    config = replace(STABLE, max_memory_bytes=limit)
    return site.stack.enter_context(tenure.open(site.url(None), config=config, **arguments))


@pytest.mark.parametrize("shared", [False, True])
def test_a_full_store_refuses_to_grow_until_keys_are_deleted(site, shared):
    store = open_with_limit(site, LIMIT_BYTES, **({"shared": True, "keeper": False} if shared else {}))
    with pytest.raises(StoreFull):
        write_twice_the_limit(store)
    with store.lock("door"):
        store.delete(*store.keys("row/"))
    store["row/0"] = VALUE


@pytest.mark.long
def test_cached_results_are_evicted_instead_of_blocking_writes(site):
    store, other = open_with_limit(site, LIMIT_BYTES), site.open()
    store["kept"] = VALUE
    (neighbour := Database(other._backend, 15)).write(b"SET", b"task-result", VALUE)

    @store.cached(ttl=3600)
    def page(number):
        return f"{number:{len(VALUE)}}"

    for number in range(3 * LIMIT_BYTES // len(VALUE)):
        page(number)
    store.set_many({f"row/{number}": VALUE for number in range(10)})
    assert (store["kept"], len(other)) == (VALUE, 11)
    assert neighbour.get(b"task-result", None) == VALUE
    assert store.state_hash == other.state_hash
    assert store._backend.instance.copy_bytes < 2 * LIMIT_BYTES


def test_eviction_policy_in_a_restored_backup_evicts_no_ordinary_key(site, tmp_path):
    with tenure.open(tmp_path / "data", redis=(at := address()), config=STABLE) as member:
        member["kept"] = VALUE
        with redis.Redis.from_url(f"redis://{at}") as client:
            client.config_set("maxmemory-policy", "allkeys-lru")
    assert run("backup", str(tmp_path / "backup"), "--url", str(tmp_path / "data")).exit_code == 0
    assert run("restore", str(tmp_path / "backup"), site.url()).exit_code == 0
    store = open_with_limit(site, LIMIT_BYTES)
    with pytest.raises(StoreFull):
        write_twice_the_limit(store)
    assert store["kept"] == VALUE


def test_instance_without_a_limit_can_protect_a_database_from_eviction(site):
    eviction_marks.mark(site.open()._backend, 1, eviction_marks.PROTECTED, None)  # as Django's cache does for sessions
    store, computed = open_with_limit(site, LIMIT_BYTES), []

    @store.cached(ttl=3600, database=1)
    def session():
        computed.append(True)
        return "ada" * 1000

    session()
    with pytest.raises(StoreFull):
        write_twice_the_limit(store)
    session()
    assert len(computed) == 1


def test_a_container_sets_the_limit_unless_one_is_given_and_a_larger_store_still_opens(site, monkeypatch):
    monkeypatch.setattr(instance, "default_store_bytes", lambda **_: LIMIT_BYTES)
    large = open_with_limit(site, 10 * LIMIT_BYTES)
    write_twice_the_limit(large)
    small = site.open()
    large["later"] = VALUE
    assert small["later"] == small["row/0"] == VALUE
    with pytest.raises(StoreFull):
        small["more"] = VALUE


@pytest.mark.parametrize("shared", [False, True])
def test_len_leaves_out_keys_that_expired_while_the_store_was_idle(site, shared):
    store = site.open(**({"shared": True, "keeper": False} if shared else {}))
    store["kept"] = b""
    store.set("brief", b"", px=1)
    time.sleep(1)  # a TTL may last half a second longer; any call meanwhile would log the expiry
    assert len(store) == 1
