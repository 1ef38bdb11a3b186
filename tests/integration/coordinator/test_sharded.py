"""Keys are spread over several groups, as with Redis Cluster. A failure of one group does not affect the others."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tenure.coordinator import Coordinator, ShardedCoordinator
from tenure.coordinator.sharded import slot_of
from tenure.errors import InvalidArgument, OutcomeUnknown, SpansGroups, Timeout
from tenure.testing import Cluster

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(scope="module")
def clusters() -> Iterator[list[Cluster]]:
    with Cluster(3) as one, Cluster(1) as two, Cluster(1) as three:
        yield [one, two, three]


@pytest.fixture
def sharded(clusters: list[Cluster]) -> ShardedCoordinator:
    for cluster in clusters:
        cluster.stores[1].delete(*[key for key, _ in cluster.stores[1].items()], b"any")
    return ShardedCoordinator([Coordinator(cluster.engines[1], close_engine=False) for cluster in clusters])


@pytest.mark.parametrize(
    ("key", "slot"),
    [("foo", 12182), ("{user1000}.following", 3443), ("{user1000}.followers", 3443), ("foo{}{bar}", 8363), ("", 0)],
)
def test_slots_are_those_of_redis_cluster(key: str, slot: int) -> None:
    assert slot_of(key) == slot


def test_every_group_has_its_keys_and_all_are_one_store(sharded: ShardedCoordinator) -> None:
    store = sharded.kv
    wanted = {f"key/{n:03}".encode(): b"%d" % n for n in range(120)}
    for key, value in wanted.items():
        store[key] = value
    sizes = [len(group.kv) for group in sharded.groups]
    assert sum(sizes) == len(store) == 120
    assert min(sizes) > 10
    assert dict(store.items()) == wanted
    assert [key for key, _ in store.items("key/", limit=5)] == sorted(wanted)[:5]
    assert [key for key, _ in store.items(reverse=True, limit=5)] == sorted(wanted, reverse=True)[:5]
    assert store.get_many([*wanted, "none"]) == [*wanted.values(), None]
    assert store.delete(*wanted, "none") == 120
    assert "key/000" not in store


def test_what_would_span_groups_is_refused_before_anything_happens(sharded: ShardedCoordinator) -> None:
    store = sharded.kv
    with pytest.raises(SpansGroups) as caught:
        store.set_many({f"k{n}": b"" for n in range(50)})
    assert caught.value.groups == 3
    assert len(store) == 0
    store.set_many({"{cart}/1": b"a", "{cart}/2": b"b"})
    called = []
    with pytest.raises(SpansGroups):
        store.run(called.append, keys=[f"k{n}" for n in range(50)])
    assert called == []
    store.run(lambda txn: txn.__setitem__("{cart}/3", txn["{cart}/1"]), keys=["{cart}/1", "{cart}/3"])
    assert store["{cart}/3"] == b"a"
    with pytest.raises(InvalidArgument):
        ShardedCoordinator([])


def test_one_fence_a_group(sharded: ShardedCoordinator) -> None:
    found = sharded.lease_read_for_keys([f"k{n}" for n in range(50)])
    assert set(found) == set(sharded.groups)
    for group, index in found.items():
        assert index <= group.lease_read()


def test_a_group_without_a_majority_touches_no_other() -> None:
    with Cluster(2) as broken, Cluster(1) as whole:
        groups = [Coordinator(cluster.engines[1], close_engine=False) for cluster in (broken, whole)]
        sharded = ShardedCoordinator(groups)
        mine = {group: next(f"k{n}" for n in range(100) if sharded.group_of(f"k{n}") is group) for group in groups}
        broken.engines[2].close()
        with pytest.raises((Timeout, OutcomeUnknown)):
            sharded.kv.set(mine[groups[0]], b"", timeout=0.5)
        sharded.kv.set(mine[groups[1]], b"there")
        assert sharded.kv[mine[groups[1]]] == b"there"
