"""Defaults, `pop`, `keys`, counters with a TTL, JSON values, and errors that name the argument."""

import asyncio
import math
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

import tenure
from tenure.errors import InvalidArgument


def test_get_pop_and_keys_behave_like_a_dict(store):
    store.set_many({"a/1": b"", "a/2": b"two", "b": b"3"})
    assert (store.get("none", 7), store.get("a/1", 7)) == (7, b"")
    assert list(store.keys("a/")) == [b"a/1", b"a/2"]
    assert store.pop("a/1") == b""
    assert store.pop("a/1", None) is None
    with pytest.raises(KeyError):
        store.pop("a/1")
    with store.transaction() as tx:
        assert (tx.pop("b"), tx.pop("b", 1), tx.get("b", 2)) == (b"3", 1, 2)
        assert list(tx.keys()) == [b"a/2"]
    assert "b" not in store


def test_only_one_caller_pops_a_value(store):
    for values, expected in ((store, b"1"), (store.json, 1)):
        store["ticket"] = b"1"
        with ThreadPoolExecutor(8) as pool:
            assert list(pool.map(values.pop, ["ticket"] * 8, [None] * 8)).count(expected) == 1


def test_first_increment_sets_the_ttl_atomically(store):
    before = store.snapshot().version
    assert store.increment("n", 5, ex=100) == 5
    assert store.increment("n", ex=9000) == 6
    assert 0 < store.ttl("n") <= 100
    changes = store.watch("n", after=before)
    assert [next(changes).value, next(changes).value] == [b"5", b"6"]


@pytest.mark.parametrize("value", [b"text", b"9223372036854775807"])
def test_failed_increment_sets_no_ttl(connect, value):
    store = connect()
    store["n"] = value
    with pytest.raises(InvalidArgument, match="64 bits"):
        store.increment("n", ex=100)
    assert (store["n"], store.ttl("n")) == (value, math.inf)


def test_count_command_returns_a_result_or_error_per_key(addresses):
    with redis.Redis.from_url(f"redis://{addresses.split(',')[0]}") as client:
        client.rpush("list", "x")
        *refused, counted = client.execute_command("TENURE.COUNT", "list", 1, 9, "a", "x", 9, "a", 1, 0, "a", 2, 9000)
        assert [type(one) for one in refused] == [redis.ResponseError] * 3
        assert counted == [2, 9000]
        with pytest.raises(redis.ResponseError, match="wrong number"):
            client.execute_command("TENURE.COUNT", "a", 1, 9, "b")
        client.delete("list")


def test_json_values_round_trip_in_reads_transactions_and_watches(store):
    store.json["plan"] = {"name": "größer", "seats": [1, 2.5]}
    assert store["plan"] == '{"name":"größer","seats":[1,2.5]}'.encode()
    store.json.set_many({"f/null": None, "f/off": False})
    assert dict(store.json.items("f/")) == {b"f/null": None, b"f/off": False}
    assert (store.json.get("f/null", 1), store.json.get("none", 1)) == (None, 1)
    assert list(store.json.keys("f/")) == list(store.snapshot().json.keys("f/")) == [b"f/null", b"f/off"]
    assert "f/null" in store.json
    del store.json["f/null"]
    with pytest.raises(KeyError):
        store.json["f/null"]
    store.json.set("n", 1, ex=100)
    assert store.ttl("n") <= 100
    changes = store.watch("n")
    with store.transaction() as tx:
        tx.json["n"] += 1
    assert next(changes).json == store.snapshot().json["n"] == store.json.pop("n") == 2
    assert next(changes).json is None


def test_invalid_json_raises_and_leaves_the_key_unchanged(store):
    for value in (math.nan, {1}, b"bytes", "\ud800"):
        with pytest.raises(InvalidArgument, match=r"^value: "):
            store.json["k"] = value
    store["k"] = b"\xff"
    for call in (store.json.get, store.json.pop):
        with pytest.raises(InvalidArgument, match="'k' is not JSON"):
            call("k")
    assert store["k"] == b"\xff"


def test_async_api_supports_defaults_pop_and_json(store):
    async def use(aio):
        assert await aio.get("n", 0) == 0
        assert await aio.increment("n", ex=100) == 1
        assert await aio.ttl("n") <= 100
        assert (await aio.pop("n"), await aio.pop("n", 0)) == (b"1", 0)
        await aio.json.set("j/a", [1])
        await aio.json.set_many({"j/b": True})
        assert [key async for key in aio.keys("j/")] == [b"j/a", b"j/b"]
        assert [key async for key in aio.json.keys("j/")] == [b"j/a", b"j/b"]
        assert [value async for _, value in aio.json.items("j/")] == [[1], True]
        assert (await aio.json.pop("j/a"), await aio.json.get("j/a", 5)) == ([1], 5)

    asyncio.run(use(store.aio))


def test_non_numeric_duration_error_names_the_argument(store):
    calls = [
        ("ex", lambda wrong: store.set("k", b"", ex=wrong)),
        ("px", lambda wrong: store.set("k", b"", px=wrong)),
        ("ex", lambda wrong: store.increment("k", ex=wrong)),
        ("ttl", lambda wrong: store.lock("k", ttl=wrong)),
        ("per", lambda wrong: store.limit("k", 1, per=wrong)),
        ("timeout", lambda wrong: store.get("k", timeout=wrong)),
        ("timeout", lambda wrong: store.set("k", b"", timeout=wrong)),
        ("timeout", lambda wrong: list(store.keys(timeout=wrong))),
        ("timeout", lambda wrong: store.run(print, timeout=wrong)),
        ("timeout", lambda wrong: store.limit("k", 1, per=1, timeout=wrong)),
        ("timeout", lambda wrong: store.lock("k", timeout=wrong).__enter__()),
        ("timeout", lambda wrong: asyncio.run(store.aio.get("k", timeout=wrong))),
        ("timeout", lambda wrong: asyncio.run(store.aio.set("k", b"", timeout=wrong))),
        ("timeout", lambda wrong: tenure.connect("127.0.0.1:1", timeout=wrong)),
    ]
    for name, call in calls:
        with pytest.raises(InvalidArgument, match=f"^{name}: "):
            call("5")
    assert "k" not in store


@pytest.mark.parametrize(
    "value", [{42: 3}, {1: "a", "1": "b"}, [({"a": {None: 1}},)], {True: 1}, {False: 1}, {-1.5e300: 1}]
)
def test_json_refuses_keys_that_would_come_back_as_strings(connect, value):
    store = connect()
    writes = [
        lambda: store.json.set("k", value),
        lambda: store.json.set_many({"other": 1, "k": value}),
        lambda: store.json.set_if_absent("k", value),
        lambda: store.json.compare_and_set("k", None, value),
        lambda: store.run(lambda transaction: transaction.json.set("k", value)),
        lambda: asyncio.run(store.aio.json.set("k", value)),
    ]
    for write in writes:
        with pytest.raises(InvalidArgument, match="key is not a string"):
            write()
    assert list(store.keys()) == []


def test_json_accepts_tuples_and_keys_that_only_look_converted(connect):
    store = connect()
    store.json["k"] = {"42": (1, 2), "null": '"7":'}
    assert store.json["k"] == {"42": [1, 2], "null": '"7":'}
