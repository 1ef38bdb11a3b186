"""Keys are spread over several groups, as with Redis Cluster. A failure of one group does not affect the others."""

import asyncio
from unittest import mock
lazy from collections.abc import Iterator

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture

from tenure.coordinator import Coordinator, ShardedCoordinator
from tenure.coordinator.sharded import slot_of
from tenure.errors import Closed, InvalidArgument, NotLeader, OutcomeUnknown, SpansGroups, Timeout


@pytest.fixture(scope="module")
def clusters() -> Iterator[list[LocalCluster]]:
    with LocalCluster(3) as one, LocalCluster(1) as two, LocalCluster(1) as three:
        yield [one, two, three]


@pytest.fixture
def sharded(clusters: list[LocalCluster]) -> ShardedCoordinator:
    for cluster in clusters:
        cluster.stores[1].delete(*[key for key, _ in cluster.stores[1].items()], b"any")
    return ShardedCoordinator([Coordinator(cluster.engines[1], close_engine=False) for cluster in clusters])


@pytest.mark.parametrize(
    ("key", "slot"),
    [("foo", 12182), ("{user1000}.following", 3443), ("{user1000}.followers", 3443), ("foo{}{bar}", 8363), ("", 0)],
)
def test_slots_match_redis_cluster(key: str, slot: int) -> None:
    assert slot_of(key) == slot


def test_keys_are_spread_across_groups_and_read_as_one_store(sharded: ShardedCoordinator) -> None:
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


def test_store_is_truthy_even_if_it_is_empty(sharded: ShardedCoordinator) -> None:
    assert (bool(sharded.kv), len(sharded.kv)) == (True, 0)


def test_cross_group_write_is_rejected_without_side_effects(sharded: ShardedCoordinator) -> None:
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


@pytest.fixture
def foreign(sharded: ShardedCoordinator) -> str:
    """A key that is not in the group of "home"."""
    return next(f"k{n}" for n in range(100) if sharded.group_of(f"k{n}") is not sharded.group_of("home"))


def test_cross_group_transaction_writes_nothing(sharded, foreign) -> None:
    store = sharded.kv
    store[foreign] = b"5"
    uses = [
        lambda txn: txn.set(foreign, b"1"),
        lambda txn: txn.json.set(foreign, 1),
        lambda txn: txn.delete(foreign),
        lambda txn: txn.get(foreign, b"0"),
        lambda txn: txn.pop(foreign, None),
        lambda txn: foreign in txn,
    ]
    for use in uses:

        def function(transaction, use=use):
            transaction["home"] = b"1"
            use(transaction)

        with pytest.raises(SpansGroups, match=foreign):
            store.run(function, keys=["home"])
        with pytest.raises(SpansGroups), store.of("home").transaction() as transaction:
            function(transaction)
        with pytest.raises(SpansGroups):
            asyncio.run(store.of("home").aio.run(function))
    assert list(store.items()) == [(foreign.encode(), b"5")]
    store.run(lambda txn: txn.set("{home}/undeclared", txn.get("home", b"none")), keys=["home"])
    assert store["{home}/undeclared"] == b"none"


CALLS = {
    "set": lambda store, key: store.set(key, b"1"),
    "set_many": lambda store, key: store.set_many({"home": b"1", key: b"1"}),
    "set_if_absent": lambda store, key: store.set_if_absent(key, b"1"),
    "compare_and_set": lambda store, key: store.compare_and_set(key, None, b"1"),
    "increment": lambda store, key: store.increment(key=key),
    "append": lambda store, key: store.append(key, b"1"),
    "expire": lambda store, key: store.expire(key, ex=100),
    "persist": lambda store, key: store.persist(key),
    "pop": lambda store, key: store.pop(key, None),
    "delete": lambda store, key: store.delete("home", key),
    "json": lambda store, key: store.json.set(key, 1),
    "get": lambda store, key: store.get(key, max_age=1),
    "get_many": lambda store, key: store.get_many(["home", key]),
    "exists": lambda store, key: store.exists(key),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_single_group_store_rejects_keys_of_other_groups(sharded, foreign, call) -> None:
    home = sharded.kv.of("home")
    with pytest.raises(SpansGroups):
        call(home, foreign)
    with pytest.raises(SpansGroups):
        asyncio.run(call(home.aio, foreign))
    assert len(sharded.kv) == 0
    call(home, "{home}/1")
    asyncio.run(call(home.aio, "{home}/2"))


def test_misplaced_keys_and_the_counters_of_limits_bypass_the_group_check(sharded, foreign) -> None:
    home = sharded.kv.of("home")
    with pytest.raises(SpansGroups):
        home.snapshot().get(foreign)
    sharded.group_of("home").kv[foreign] = b"misplaced"
    assert home[foreign] == home.snapshot()[foreign] == home.run(lambda txn: txn[foreign]) == b"misplaced"
    with pytest.raises(SpansGroups):
        home.limit(foreign, 1, per=100, exact=True)
    for name in filter(lambda name: sharded.kv.of(name) is home, (f"k{number}" for number in range(40))):
        assert home.limit(name, 1, per=100, exact=True)
        assert home[f"tenure:limit:100000:{name}"] == b"1"
        assert home.delete(f"tenure:limit:100000:{name}")


def test_transaction_that_writes_cannot_span_separate_engines(sharded, foreign) -> None:
    store = sharded.kv
    uses = [
        lambda txn: txn.set(foreign, b"1"),
        lambda txn: txn.get(foreign),
        lambda txn: list(txn.items(f"{{{foreign}}}")),
        lambda txn: txn.set(f"tenure:{{{foreign}}}", b"1"),
        lambda txn: list(txn.items()),  # would silently list only one group
    ]
    for use in uses:

        def function(transaction, use=use):
            transaction["home"] = b"1"
            use(transaction)

        with pytest.raises(SpansGroups):
            store.run(function)
        with pytest.raises(SpansGroups):
            asyncio.run(store.aio.run(function))
    assert len(store) == 0
    for key in ("home", foreign):
        store.run(lambda txn, key=key: txn.set(key, b"1"))
        assert sharded.group_of(key).kv[key] == b"1"
    with store.transaction() as unused:
        assert unused.version == store.snapshot().version
    with pytest.raises(Closed):
        unused.get("home")
    with store.transaction() as closed:
        closed.close()
        with pytest.raises(Closed):
            closed["home"] = b"2"


def test_locks_roles_and_limits_are_routed_to_the_owning_group(sharded, foreign) -> None:
    store = sharded.kv
    for name in ("home", foreign):
        for call in ("lock", "elected"):
            with getattr(store, call)(name), pytest.raises(Timeout), getattr(store.of(name), call)(name, timeout=0):
                pass
        for per, exact in ((100, True), (200, False)):
            assert store.limit(name, 1, per=per, exact=exact)
            assert not store.of(name).limit(name, 1, per=per, exact=exact)


def test_lease_read_for_keys_returns_one_index_per_group(sharded: ShardedCoordinator) -> None:
    found = sharded.lease_read_for_keys([f"k{n}" for n in range(50)])
    assert set(found) == set(sharded.groups)
    for group, index in found.items():
        assert index <= group.lease_read()


def test_followers_forward_writes_unless_forwarding_is_disabled() -> None:
    with LocalCluster(2) as cluster:
        assert ShardedCoordinator.over(cluster.engines[2]).kv.increment("visits") == 1
        with pytest.raises(NotLeader):
            ShardedCoordinator.over(cluster.engines[2], forward=False).kv.increment("visits")


def test_quorum_loss_in_one_group_does_not_affect_others() -> None:
    with LocalCluster(2) as broken, LocalCluster(1) as whole:
        groups = [Coordinator(cluster.engines[1], close_engine=False) for cluster in (broken, whole)]
        sharded = ShardedCoordinator(groups)
        mine = {group: next(f"k{n}" for n in range(100) if sharded.group_of(f"k{n}") is group) for group in groups}
        broken.engines[2].close()
        with pytest.raises((Timeout, OutcomeUnknown)):
            sharded.kv.set(mine[groups[0]], b"", timeout=0.5)
        sharded.kv.set(mine[groups[1]], b"there")
        assert sharded.kv[mine[groups[1]]] == sharded.kv.run(lambda txn: txn[mine[groups[1]]]) == b"there"


@pytest.mark.parametrize("has_begun_to_stop", [True, False])
def test_failed_close_waits_only_once_for_an_engine_with_many_groups(has_begun_to_stop: bool) -> None:
    with LocalCluster(1, groups=4) as cluster:
        engine = cluster.engines[1]
        sharded, stop = ShardedCoordinator.over(engine), engine._lifecycle.close

        def fail_once(**options):
            if has_begun_to_stop or waits.call_count > 1:
                stop(**options)
            if waits.call_count == 1:
                raise Timeout("the member has not stopped")

        with mock.patch.object(engine._lifecycle, "close", side_effect=fail_once) as waits, pytest.raises(Timeout):
            sharded.close()
        assert waits.call_count == (1 if has_begun_to_stop else 2)
        assert engine._lifecycle.ended
        for group in sharded.groups:
            with pytest.raises(Closed, match="coordinator"):
                group.lease_read()
