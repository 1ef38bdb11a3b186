"""Without `max_memory_bytes`, a store stays within what the memory of its machine and container allows."""

import functools

import pytest
import redis
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.waiting import wait_until

import tenure
from tenure._store.usage import memory_of
from tenure.adapters.dynamodb import maintenance
from tenure.engine import native
from tenure.engine._notices import memory_limit
from tenure.engine._notices.memory_limit import default_store_bytes
from tenure.errors import StoreFull

CONTAINER_BYTES = 32_000_000
STORE_BYTES = CONTAINER_BYTES // 5  # for a lone member
VALUE = bytes(100_000)


@pytest.fixture
def limit_container(tmp_path, monkeypatch):
    """Return a function that sets the memory limit which later members find."""
    cgroup = tmp_path / "cgroup"
    cgroup.mkdir()
    for module in (native, maintenance):
        monkeypatch.setattr(module, "default_store_bytes", functools.partial(default_store_bytes, cgroup))
    return lambda limit=CONTAINER_BYTES: (cgroup / "memory.max").write_text(f"{limit}\n")


@pytest.fixture
def open_store(tmp_path):
    address = free_addresses([1])[1]
    return lambda **settings: tenure.open(tmp_path / "data", redis=address, config=tenure.Config(**settings))


def client_of(store, database=0):
    return redis.Redis.from_url(f"redis://{store.engine.redis_address}/{database}")


def write_twice_the_limit(store):
    for number in range(2 * STORE_BYTES // len(VALUE)):
        store[f"row/{number}"] = VALUE


@pytest.fixture
def small_machine(limit_container, monkeypatch):
    monkeypatch.setattr(memory_limit, "physical_bytes", lambda: CONTAINER_BYTES)


def limit_of(store):
    return memory_of(store.engine.state_machine)[1]


@pytest.mark.parametrize(
    ("limit", "with_peers", "alone", "without_reserve"),
    [
        ("max", 800_000_000, 1_200_000_000, 1_800_000_000),
        (1_100_000_000, 400_000_000, 600_000_000, 400_000_000),
        (128_000_000, 16_000_000, 25_600_000, 16_000_000),
    ],
)
def test_store_size_follows_from_the_machine_and_the_container(
    tmp_path, monkeypatch, limit_container, limit, with_peers, alone, without_reserve
):
    monkeypatch.setattr(memory_limit, "physical_bytes", lambda: 2_000_000_000)
    limit_container(limit)
    size = functools.partial(default_store_bytes, tmp_path / "cgroup")
    assert (size(), size(is_alone=True), size(keeps_reserve=False)) == (with_peers, alone, without_reserve)


def test_groups_divide_a_machine_but_not_a_container_of_their_own(tmp_path, monkeypatch, limit_container):
    monkeypatch.setattr(memory_limit, "physical_bytes", lambda: 6_000_000_000)
    size = functools.partial(default_store_bytes, tmp_path / "cgroup", stores_on_machine=3)
    assert (size(), size(keeps_reserve=False)) == (800_000_000, 5_800_000_000)
    limit_container(1_100_000_000)
    assert size() == 400_000_000


def test_members_with_peers_keep_room_for_a_snapshot(small_machine):
    with LocalCluster(3) as cluster:
        assert {limit_of(store) for store in cluster.stores.values()} == {CONTAINER_BYTES // 8}


def test_store_that_has_filled_its_share_of_the_machine_stays_full_after_a_restart(small_machine, open_store):
    for _ in range(2):
        with open_store() as store, pytest.raises(StoreFull):
            write_twice_the_limit(store)


def test_full_store_refuses_writes_and_names_its_container(limit_container, open_store):
    limit_container()
    with open_store() as store:
        with pytest.raises(StoreFull):
            write_twice_the_limit(store)
        (notice,) = (notice for notice in store.engine.status().notices if notice.code == "store_full")
        assert "fit into its machine or container" in notice.message


def test_cache_is_evicted_instead(limit_container, open_store):
    limit_container()
    with open_store(evictable_databases=(1,)) as store, client_of(store, 1) as cache:
        write_twice_the_limit(cache)
        wait_until(lambda: 0 < cache.dbsize() <= STORE_BYTES // len(VALUE))


def test_explicit_limit_wins_and_a_larger_store_still_opens(limit_container, open_store):
    limit_container()
    with open_store(max_memory_bytes=10 * STORE_BYTES) as store:
        write_twice_the_limit(store)
        store.engine.take_snapshot()
        store["last"] = VALUE
        keys = list(store.keys())
    with open_store() as store:
        assert store.get_many(keys) == [VALUE] * len(keys)
        with pytest.raises(StoreFull):
            store["more"] = VALUE
        del store["last"]


def test_config_set_wins_and_survives_a_change_of_the_container(limit_container, open_store):
    limit_container()
    with open_store() as store, client_of(store) as client:
        client.config_set("maxmemory", 10 * STORE_BYTES)
    limit_container(CONTAINER_BYTES // 2)
    with open_store() as store, client_of(store) as client:
        write_twice_the_limit(store)
        client.config_set("maxmemory", 0)
        assert client.config_get("maxmemory") == {"maxmemory": str(STORE_BYTES // 2)}


def test_groups_of_a_host_share_the_limit(limit_container):
    limit_container()
    with LocalCluster(1, groups=4) as cluster:
        assert [memory_of(group.state_machine)[1] for group in cluster.engines[1].groups] == [STORE_BYTES // 4] * 4


def test_stream_records_take_at_most_a_quarter_by_default(limit_container):
    limit_container()
    assert maintenance.stream_limit_bytes(tenure.Config()) == CONTAINER_BYTES // 8 // 4
    assert maintenance.stream_limit_bytes(tenure.Config(max_stream_bytes=STORE_BYTES)) == STORE_BYTES
