"""Store API calls with random sizes. Each function updates `model`, a dict of the expected contents."""

import asyncio
import dataclasses
import json
import math

import pytest
from tests.harness.waiting import wait_until

from tenure._services.limits.windows import MAX_KEY_BYTES
from tenure._services.schedules.plans import MAX_NAME_BYTES
from tenure.errors import InvalidArgument

from .drawing import MIB
from .pair import check_equal

CENTURY_S = 36500 * 86400
CALLS = {}  # maps each function to the API methods that it covers
WITHOUT_SIZES = {"is_ready", "state_hash"}


def covers(names):
    def register(function):
        CALLS[function] = names.split()
        return function

    return register


def fill(store, sizes, model):
    pairs = {sizes.data("key"): sizes.data("value") for _ in range(max(sizes.count, 1))}
    store.set_many(pairs)
    model |= pairs
    return list(pairs)


@covers("set_many get_many delete keys items snapshot")
def many_keys(store, sizes, model):
    keys = [*fill(store, sizes, model), sizes.data("key")]
    check_equal(store.get_many(keys), [model.get(key) for key in keys], "get_many")
    prefix = keys[0][: sizes.length("key")]
    below = sorted(key for key in model if key.startswith(prefix))
    check_equal(list(store.keys(prefix)), below, "keys")
    with store.snapshot() as state:
        check_equal(list(state.items(prefix)), [(key, model[key]) for key in below], "snapshot")
    gone = keys[: sizes.several() + 1]
    assert store.delete(*gone) == sum(model.pop(key, None) is not None for key in gone)


@covers("set_if_absent append compare_and_set get pop increment")
def one_key(store, sizes, model):
    key, first, more, last = sizes.data("key"), *(sizes.data("value") for _ in range(3))
    assert store.set_if_absent(key, first)
    model[key] = first
    assert store.append(key, more) == len(first + more)
    model[key] += more
    assert not store.compare_and_set(key, model[key] + b"x", last)
    assert store.compare_and_set(key, model[key], last)
    model[key] = last
    check_equal([store.get(key), store.pop(key)], [model.pop(key)] * 2, "get and pop")
    assert store.increment(key, sizes.count, ex=CENTURY_S) == sizes.count
    model[key] = b"%d" % sizes.count


@covers("set expire persist ttl exists")
def ttls(store, sizes, model):
    key = fill(store, sizes, model)[0]
    assert store.expire(key, ex=1000)
    assert 0 < store.ttl(key) <= 1000
    assert store.persist(key)
    assert store.ttl(key) == math.inf
    store.set(key, sizes.data("value"), px=1)
    del model[key]
    wait_until(lambda: not store.exists(key))


@covers("transaction run")
def transactions(store, sizes, model):
    keys = fill(store, sizes, model)
    written = {key: sizes.data("value") for key in keys[::3]}

    def change(transaction):
        check_equal(list(transaction.items()), sorted(model.items()), "items")
        check_equal(transaction.get(keys[0]), model[keys[0]], "get")
        for key, value in written.items():
            transaction[key] = value
        for key in keys[1::3]:
            transaction.delete(key)
        for key in keys[2::3]:
            transaction.set(key, b"", px=1)

    store.run(change)
    model.clear()
    model |= written
    # A listing over `connect` raises `Conflict` if a key expires between two pages.
    wait_until(lambda: not any(map(store.exists, keys[2::3])))
    check_equal(list(store.keys()), sorted(written), "keys")


@covers("watch json aio")
def watches(store, sizes, model):
    """Watch one write, kept below the 2 MiB that would terminate the watch."""
    key, text = sizes.data("key")[: MIB // 2], sizes.letters("value")[: MIB + 1].decode()
    with store.watch(key[: sizes.length("key")]) as changes:
        asyncio.run(store.aio.json.set(key, text))
        model[key] = json.dumps(text).encode()
        change = changes.next(timeout=60)
    check_equal([change.key, change.value, store.json[key]], [key, model[key], text], "watch")


@covers("lock elected")
def locks(store, sizes, model):
    name = b"n" + sizes.data("key")
    for make, limit in ((store.lock, 1000), (store.elected, 994)):
        with pytest.raises(InvalidArgument, match=f"at most {limit} bytes"):
            make(name.ljust(limit + 1)).acquire()
        with make(name[:limit], ttl=600) as held:
            assert make(name[:limit]).owner().token == held.token


@dataclasses.dataclass
class Note:
    text: str


@covers("ephemeral records")
def ephemeral_records(store, sizes, model):
    name, text = sizes.letters("key").decode()[:989], sizes.letters("value")[:16_000].decode()
    with pytest.raises(InvalidArgument, match="at most 995 bytes"):
        store.ephemeral(name.ljust(996), b"")
    notes = store.records("notes/", Note)
    with store.ephemeral(f"notes/{name}", json.dumps({"text": text}).encode(), ttl=600) as key:
        check_equal(notes.update(name, lambda note: Note(note.text + "!")).text, text + "!", "update")
        key.set(value := sizes.data("value")[: 16 << 10])
        check_equal(store[f"notes/{name}"], value, "an ephemeral key")


@covers("cached")
def cached(store, sizes, model):
    key, value = sizes.data("key"), sizes.data("value")
    function = store.cached(ttl=CENTURY_S, stale=1, name="sizes", serializer="pickle", timeout=None)(lambda _: value)
    check_equal([function(key), function(key)], [value, value], "cached")
    function.invalidate(key)


@covers("semaphore")
def semaphores(store, sizes, model):
    name = b"n" + sizes.data("key")
    with pytest.raises(InvalidArgument, match="at most 950 bytes"):
        store.semaphore(name.ljust(951), 1)
    with (semaphore := store.semaphore(name[:950], 1000, ttl=600)) as held:
        assert semaphore.revoke(held.token)
        assert [one.token for one in semaphore.owners()] == [held.token]


@covers("limit peek_limit reset_limit")
def limits(store, sizes, model):
    key = sizes.data("key")[-MAX_KEY_BYTES:]
    assert (
        store.limit(key, 5, per=CENTURY_S, cost=2).remaining == store.peek_limit(key, 5, per=CENTURY_S).remaining == 3
    )
    store.reset_limit(key, per=CENTURY_S)


@covers("settings every")
def services(store, sizes, model):
    prefix, text = sizes.letters("key") + b"%d/" % sizes.getrandbits(32), sizes.letters("value").decode()
    store.json[prefix + b"text"] = text
    model[prefix + b"text"] = json.dumps(text).encode()
    settings = store.settings(prefix, dataclasses.make_dataclass("Model", [("text", str, "none")], frozen=True))
    check_equal(settings.text, text, "settings")
    schedule = store.every(CENTURY_S, name=prefix[-MAX_NAME_BYTES:].decode(), take_part=False)(lambda: None)
    assert schedule.last_run() is None
    schedule.stop()
