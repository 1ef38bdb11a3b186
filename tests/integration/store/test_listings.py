"""Listings return what a sorted dictionary would, and copy little more than they return."""

import asyncio
import contextlib
import random
import sys
import tracemalloc
from itertools import islice
from unittest import mock

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until
from tests.integration.store.awaited import Awaited
from tests.integration.store.redis_collections import add_collection
from tests.integration.store.ways import WAYS, attached, connection, plain_sandbox

import tenure
from tenure._api import checked_state, read_ahead
from tenure._api.pages import Pages
from tenure._api.reads import PinningBackend
from tenure.errors import Timeout
from tenure.testing import Sandbox

TAG = b"{a}"  # of the keys that are all in one group
VALUE_BYTES = 2000


def random_key(chance, prefix=None, length=5):
    prefix = chance.choice([b"", TAG]) if prefix is None else prefix
    return prefix + bytes(chance.choices(b"\0ab\xff", k=chance.randint(1, length)))


def random_arguments(chance, prefix):
    return {
        "prefix": chance.choice([prefix, prefix, random_key(chance, prefix, 2)]),
        "start": chance.choice([None, None, random_key(chance)]),
        "stop": chance.choice([None, None, random_key(chance)]),
        "reverse": chance.choice([False, True, None, "desc"]),
        "limit": chance.choice([None, 0, 1, 2, 31, 32, 33, 64, 65, chance.randrange(200), 1 << 40]),
    }


def check_listing(source, model, *, prefix, start, stop, reverse, limit):
    keys = sorted(key for key in model if key.startswith(prefix))
    pairs = [(key, model[key]) for key in keys if key >= (start or b"") and (stop is None or key < stop)]
    listed = source.items(prefix, start=start, stop=stop, reverse=reverse, limit=limit)
    assert list(listed) == pairs[:: -1 if reverse else 1][:limit]
    assert list(source.keys(prefix)) == keys


@pytest.fixture(params=WAYS)
def any_store(request, tmp_path):
    """A store, and a function that lets a few milliseconds pass on the store's clock without reading any key."""
    if "sandbox" in request.param:
        sandbox = plain_sandbox() if "plain" in request.param else Sandbox()
        with sandbox.store as store:
            yield store, lambda: sandbox.advance(0.01)
        return
    with WAYS[request.param].open(tmp_path / "data") as store:

        def let_time_pass():
            for backend in store._groups.backends:
                until_ms = backend.date_ms() + 5
                wait_until(lambda: backend.date_ms() > until_ms)  # noqa: B023

        yield store, let_time_pass


@pytest.mark.system(keep=2)
def test_random_listings_agree_with_a_sorted_dictionary(any_store):
    (store, let_time_pass), chance = any_store, random.Random(1)
    model = {random_key(chance): chance.randbytes(chance.choice([0, 5, 5, 30_000])) for _ in range(300)}
    for key, value in model.items():
        store[key] = value
    if not isinstance(store._groups.backends[0], PinningBackend):  # the pure-Python store has no collections
        for _ in range(80):
            add_collection(store, random_key(chance) + b"set")

    def list_own_writes(transaction):
        own = dict(model)
        for _ in range(4):
            doomed = sorted((key for key in own if key.startswith(TAG)), reverse=chance.random() < 0.5)
            for key in doomed[: chance.choice([0, 1, 40])]:
                transaction.delete(key)
                del own[key]
            for key in (random_key(chance, TAG) for _ in range(10)):
                transaction[key] = own[key] = b"own"
            check_listing(transaction, own, **random_arguments(chance, TAG))
        raise RollbackError

    with asyncio.Runner() as runner:
        for source in [store, Awaited(store.aio, runner.get_loop()), None] * 15:
            for key in (random_key(chance) for _ in range(2)):
                store.set(key, b"expired", px=1)
                model.pop(key, None)
            let_time_pass()
            if source is None:
                with pytest.raises(RollbackError):
                    store.run(list_own_writes)
            else:
                check_listing(source, model, **random_arguments(chance, b""))


class RollbackError(Exception):
    """Discards a transaction's writes."""


@pytest.fixture(scope="module")
def filled(tmp_path_factory):
    with tenure.open(tmp_path_factory.mktemp("filled"), config=STABLE) as store:
        store.set_many({b"small/%03d" % number: bytes(VALUE_BYTES) for number in range(500)})
        store.set_many({b"large/%d" % number: bytes(1 << 20) for number in range(3)})
        yield store


@pytest.fixture(params=["blocking", "asyncio", "snapshot", "transaction"])
def source(request, filled):
    if request.param == "blocking":
        yield filled
    elif request.param == "asyncio":
        with asyncio.Runner() as runner:
            yield Awaited(filled.aio, runner.get_loop())
    else:
        with getattr(filled, request.param)() as view:
            yield view


def peak_bytes(function):
    """Return the minimum of several measurements, because other threads' allocations count too."""
    peaks = []
    for _ in range(3):
        tracemalloc.start()
        try:
            function()
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    return min(peaks)


@pytest.mark.parametrize("limit", [1, 33, 50])
def test_limited_listing_copies_only_what_it_returns(source, limit):
    assert peak_bytes(lambda: list(source.items("small/", limit=limit))) < (1.2 * limit + 10) * VALUE_BYTES


@pytest.mark.parametrize("limit", [None, 500])
def test_abandoned_listing_copies_about_twice_the_items_consumed(source, limit):
    assert peak_bytes(lambda: list(islice(source.items("small/", limit=limit), 40))) < 90 * VALUE_BYTES


def test_listing_keys_does_not_copy_values(source):
    assert peak_bytes(lambda: list(source.keys("large/"))) < 1 << 19


@pytest.mark.parametrize("reverse", [False, True])
def test_listing_continues_after_its_first_page_in_the_same_state(tmp_path, reverse):
    pairs = [(b"%03d" % number, b"old") for number in range(70)]
    with tenure.open(tmp_path, config=STABLE) as store:
        store.set_many(dict(pairs))
        listings = {
            (count, limit): store.items(stop=b"%03d" % count, reverse=reverse, limit=limit)
            for count in (0, 31, 32, 33, 64, 65)
            for limit in (None, 0, 31, 32, 33, 64, 65)
        }
        store.set_many({key: b"new" for key, _ in pairs})
        for (count, limit), listing in listings.items():
            assert list(listing) == sorted(pairs[:count], reverse=reverse)[:limit]


def test_listing_continues_after_a_first_page_that_large_values_cut_short(filled):
    assert [key for key, _ in filled.items("large/", limit=2)] == [b"large/0", b"large/1"]
    assert [key for key, _ in filled.items("large/", reverse=True)] == [b"large/2", b"large/1", b"large/0"]


@pytest.mark.parametrize("way", ["member", "groups", "connection", "connected groups", "snapshot"])
def test_listing_runs_python_code_for_each_page_and_not_for_each_key(tmp_path, way):
    events = []
    with WAYS["member" if way == "snapshot" else way].open(tmp_path) as store:
        store.set_many({b"{%d}%04d" % (0, number): b"" for number in range(2000)})
        store.set_many({b"{%d}%04d" % (1, number): b"" for number in range(2000)})
        source = store.snapshot() if way == "snapshot" else store
        sys.setprofile(lambda frame, event, argument: events.append(event))
        try:
            listed = list(source.items())
        finally:
            sys.setprofile(None)
    assert len(listed) == 4000
    assert events.count("call") < 1000


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("limit", [None, 700])
def test_listing_over_groups_loses_nothing_when_any_page_fails(tmp_path, reverse, limit):
    pairs, calls, next_page = [(b"%04d" % number, b"") for number in range(1000)], [], Pages.__next__

    def fail_every_third(pages):
        calls.append(pages)
        if len(calls) % 3 == 0:
            raise Timeout("injected")
        return next_page(pages)

    with WAYS["groups"].open(tmp_path) as store, mock.patch.object(Pages, "__next__", fail_every_third):
        for part in store._groups.split([key for key, _ in pairs]):
            store.set_many(dict.fromkeys(part, b""))
        listing, listed = store.items(reverse=reverse, limit=limit), []
        for _ in range(100):
            with contextlib.suppress(Timeout):
                listed.extend(listing)
    assert listed == sorted(pairs, reverse=reverse)[:limit]


def test_keys_uses_an_overridden_items_method(filled):
    async def pairs(*arguments, **options):
        yield b"replaced", b""

    with filled.snapshot() as snapshot, asyncio.Runner() as runner:
        for source in (filled, snapshot):
            with mock.patch.object(type(source), "items", return_value=[(b"replaced", b"")]):
                assert list(source.keys()) == [b"replaced"]
        with mock.patch.object(type(filled.aio), "items", pairs):
            assert list(Awaited(filled.aio, runner.get_loop()).keys()) == [b"replaced"]


def test_limited_listing_over_a_connection_skips_collections_in_few_round_trips(tmp_path):
    with connection(tmp_path) as store, asyncio.Runner() as runner:
        for number in range(200):
            add_collection(store, b"a%d" % number)
        store.set_many({"b": b"1", "c": b"2"})
        for source in (store, Awaited(store.aio, runner.get_loop())):
            with mock.patch.object(read_ahead, "parse_page", side_effect=read_ahead.parse_page) as pages:
                assert list(source.items(limit=1)) == [(b"b", b"1")]
            assert pages.call_count == 4


SESSIONS = [b"session/%04d" % number for number in range(5000)]


@pytest.fixture(scope="module", params=["connection", "attached without mapping"])
def without_replica(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("store")
    with connection(folder) if request.param == "connection" else attached(folder, mapped=False) as store:
        store.set_many(dict.fromkeys(SESSIONS, b"old"))
        yield store


async def collect(listing):
    return [item async for item in listing]


def page_sizes(call):
    """Return the number of pairs in each page that `call` fetches, and the total size of their values."""
    pages, parse = [], checked_state.parse_page

    def record(*arguments):
        pages.append((parsed := parse(*arguments))[0])
        return parsed

    with mock.patch.object(checked_state, "parse_page", record), mock.patch.object(read_ahead, "parse_page", record):
        call()
    return [len(page) for page in pages], sum(len(value) for page in pages for _, value in page)


LISTINGS = {
    "first key": (lambda store: next(store.items("session/", limit=1)), [1], 3),
    "keys": (lambda store: list(store.keys("session/")), [5000], 0),
    "items": (lambda store: list(store.items("session/", reverse=True)), [5000], 15_000),
    "small limit": (lambda store: list(store.items("session/", limit=100)), [100], 300),
    "large limit": (lambda store: list(store.items("session/", limit=1 << 40)), [5000], 15_000),
    "awaited keys": (lambda store: asyncio.run(collect(store.aio.keys("session/"))), [5000], 0),
    "awaited items": (lambda store: asyncio.run(collect(store.aio.items("session/"))), [5000], 15_000),
}


@pytest.mark.parametrize(("call", "sizes", "value_bytes"), LISTINGS.values(), ids=LISTINGS)
def test_listing_without_a_replica_takes_few_pages(without_replica, call, sizes, value_bytes):
    assert page_sizes(lambda: call(without_replica)) == (sizes, value_bytes)


@pytest.mark.parametrize("reverse", [False, True])
def test_listing_without_a_replica_continues_after_a_full_reply(without_replica, reverse):
    model = {b"large/%02d" % number: bytes([number]) * 100_000 for number in range(30)}
    without_replica.set_many(model)
    pairs = sorted(model.items(), reverse=reverse)
    for limit in (None, 11, 12, 25, 30, 31):
        arguments = {"prefix": "large/", "reverse": reverse, "limit": limit}
        assert list(without_replica.items(**arguments)) == pairs[:limit]
        assert asyncio.run(collect(without_replica.aio.items(**arguments))) == pairs[:limit]


def test_awaited_keys_over_a_connection_use_an_overridden_items_and_let_other_tasks_run(without_replica):
    aio = without_replica.aio

    async def main():
        listing = aio.keys("session/")
        await anext(listing)
        other_work = asyncio.Event()
        asyncio.get_running_loop().call_soon(other_work.set)
        await collect(listing)
        assert other_work.is_set()

        with pytest.raises(tenure.errors.InvalidArgument, match="max_age"):
            await collect(aio.keys(max_age=-1))
        items = aio.items
        with mock.patch.object(type(aio), "items", lambda _, prefix, **options: items(prefix, limit=2, **options)):
            assert await collect(aio.keys("session/")) == SESSIONS[:2]

    asyncio.run(main())
