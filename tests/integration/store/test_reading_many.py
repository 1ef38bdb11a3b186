"""`get_many` in snapshots and transactions does what a loop over `get` does, in few round trips."""

import asyncio
import contextlib
from dataclasses import dataclass
from unittest import mock

import pytest
from tests.integration.store.redis_collections import add_collection
from tests.integration.store.ways import CONNECTED, LOCAL, WAYS

from tenure._remote.backend import RemoteBackend
from tenure.errors import Closed, Conflict, InvalidArgument

KEYS = [b"t/%03d" % number for number in range(100)]
MISSING = b"t/missing"
only = lambda *ways: pytest.mark.parametrize("opened", ways, indirect=True)  # noqa: E731


@pytest.fixture(scope="module", params=[*LOCAL, *CONNECTED, "attached without mapping", "memory"])
def opened(request, tmp_path_factory):
    with WAYS[request.param].open(tmp_path_factory.mktemp("store") / "data") as store:
        yield store


@pytest.fixture
def store(opened):
    opened.delete(MISSING, *opened.keys())  # collections are not listed
    opened.set_many(dict.fromkeys(KEYS, b"1"))
    return opened


@contextlib.contextmanager
def after_each_mget(action):
    query = RemoteBackend.query

    def query_and_act(backend, command, timeout_s):
        reply = query(backend, command, timeout_s)
        if command[0] == b"MGET":
            action()
        return reply

    with mock.patch.object(RemoteBackend, "query", query_and_act):
        yield


def test_values_come_in_order_and_show_the_transactions_own_writes(store):
    with store.transaction() as transaction:
        assert transaction.get_many([]) == []
        transaction[KEYS[1]] = b"own"
        del transaction[KEYS[2]]
        asked = [MISSING.decode(), *KEYS[:9], KEYS[0], KEYS[1]]
        assert transaction.get_many(iter(asked)) == [None, b"1", b"own", None, *[b"1"] * 7, b"own"]
        with pytest.raises(InvalidArgument, match="list of keys"):
            transaction.get_many("key")
    with pytest.raises(Closed):
        transaction.get_many(KEYS)


@pytest.mark.parametrize(
    ("read", "changed"), [(KEYS, KEYS[50]), ([*KEYS, MISSING], KEYS[50]), ([*KEYS, MISSING], MISSING)]
)
def test_change_to_any_of_the_keys_is_a_conflict(store, read, changed):
    with pytest.raises(Conflict), store.transaction() as transaction:  # noqa: PT012 - the commit raises
        transaction.get_many(read)
        transaction["t/result"] = b""
        store.increment(changed)


@only(*LOCAL, *CONNECTED)
def test_collection_is_refused_as_by_get(store):
    add_collection(store, MISSING)
    with store.transaction() as transaction:
        for _ in range(2):
            with pytest.raises(InvalidArgument):
                transaction.get_many([*KEYS[:5], MISSING])


@dataclass
class Stock:
    count: int


def test_json_views_and_records_decode_the_values(store):
    stocks, ids, expected = store.records("t/stock/", Stock), ["a", "none", "a"], [Stock(2), None, Stock(2)]
    stocks["a"] = Stock(2)
    with store.transaction() as transaction:
        assert transaction.json.get_many([KEYS[0], MISSING]) == [1, None]
        assert stocks.within(transaction).get_many(iter(ids)) == expected
    assert stocks.get_many(ids) == asyncio.run(store.aio.records("t/stock/", Stock).get_many(ids)) == expected
    with pytest.raises(InvalidArgument, match="list of ids"):
        stocks.get_many("a")


@only("connection")
@pytest.mark.parametrize("keys", [KEYS, [*KEYS, MISSING]])
def test_reading_takes_three_round_trips(store, keys):
    with mock.patch.object(RemoteBackend, "query", autospec=True, side_effect=RemoteBackend.query) as queries:
        assert store.run(lambda transaction: transaction.get_many(keys))[:100] == [b"1"] * 100
    assert queries.call_count == 3


@only(*CONNECTED)
@pytest.mark.parametrize("keys", [KEYS[:9], [*KEYS[:9], MISSING]])
@pytest.mark.usefixtures("without_pins")
def test_write_during_the_read_is_not_mixed_with_older_values(store, keys):
    changes = iter([{KEYS[0]: b"2", KEYS[50]: b"2"}])
    with after_each_mget(lambda: store.set_many(next(changes, {"other": b""}))), store.snapshot() as snapshot:
        assert snapshot.get_many(keys)[0] == snapshot[KEYS[50]] == b"2"


@only(*CONNECTED)
@pytest.mark.usefixtures("without_pins")
def test_keys_that_change_during_every_batch_are_read_one_by_one(store):
    with after_each_mget(lambda: store.increment(KEYS[0])), store.snapshot() as snapshot:
        assert snapshot.get_many(KEYS[:9])[0] == store[KEYS[0]]


@only(*CONNECTED)
@pytest.mark.parametrize("change", [lambda store: store.delete(KEYS[0]), lambda store: store.increment(KEYS[0])])
@pytest.mark.usefixtures("without_pins")
def test_change_to_an_earlier_read_is_never_shown(store, change):
    with store.snapshot() as snapshot:
        assert snapshot[KEYS[0]] == b"1"
        with after_each_mget(lambda: change(store)), contextlib.suppress(Conflict):
            assert snapshot.get_many(KEYS[:9]) == [b"1"] * 9
        with pytest.raises(Conflict):
            snapshot.get_many(KEYS[:9])


@only(*CONNECTED)
@pytest.mark.usefixtures("without_pins")
def test_keys_that_are_newer_than_a_version_that_was_read_conflict(store):
    with store.snapshot() as snapshot:
        assert snapshot.version
        store.increment(KEYS[50])
        assert snapshot.get_many(KEYS[:9]) == [b"1"] * 9
        with pytest.raises(Conflict, match="read `version` last"):
            snapshot.get_many(KEYS[45:55])
