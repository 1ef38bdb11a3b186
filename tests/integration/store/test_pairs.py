"""`set_many` takes a mapping or any iterable of pairs."""

import asyncio
import contextlib
import sqlite3

import pytest
from tests.integration.store.ways import CONNECTED, LOCAL, WAYS

from tenure.errors import InvalidArgument

# Each form of the call, with a value that it stores as b"1".
FORMS = {
    "blocking": (lambda store, pairs: store.set_many(pairs), b"1"),
    "awaited": (lambda store, pairs: asyncio.run(store.aio.set_many(pairs)), b"1"),
    "json": (lambda store, pairs: store.json.set_many(pairs), 1),
    "awaited json": (lambda store, pairs: asyncio.run(store.aio.json.set_many(pairs)), 1),
}
each_form = pytest.mark.parametrize(("set_many", "one"), FORMS.values(), ids=FORMS)


@pytest.fixture(scope="module", params=[*LOCAL, *CONNECTED])
def opened(request, tmp_path_factory):
    with WAYS[request.param].open(tmp_path_factory.mktemp("store")) as store:
        yield store


@pytest.fixture
def store(opened):
    yield opened
    opened.delete(*opened.keys())


@each_form
def test_lists_generators_and_database_rows_are_written(store, set_many, one):
    set_many(store, [("ta", one), [bytearray(b"tb"), one]])
    set_many(store, ((key + b"2", one) for key in store.keys()))  # noqa: SIM118 - a store is not iterable
    set_many(store, iter(()))
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        set_many(store, database.execute("SELECT 'tc', ?", [one]))
    assert dict(store.items()) == dict.fromkeys([b"ta", b"ta2", b"tb", b"tb2", b"tc"], b"1")


@each_form
@pytest.mark.parametrize("wrong", ["ab", b"ab", {"key": "a", "value": "b"}, {"a", "b"}, ("a",), ("a", b"", 3), None])
def test_element_that_is_not_a_pair_is_refused_before_any_write(store, set_many, one, wrong):
    with pytest.raises(InvalidArgument, match=r"^pairs: each element must be a \(key, value\) pair"):
        set_many(store, [("good", one), wrong])
    assert list(store.keys()) == []


@each_form
def test_argument_that_is_not_iterable_is_refused(store, set_many, one):
    with pytest.raises(InvalidArgument, match=r"^pairs: expected a mapping or \(key, value\) pairs, not int"):
        set_many(store, 5)


def test_last_value_of_a_key_wins_whether_it_is_text_or_bytes(store):
    store.set_many([("a", b"1"), (b"a", b"2"), ("a", b"3")])
    assert store["a"] == b"3"


def test_generator_may_reuse_its_buffer(store):
    def pairs(buffer):
        for digit in b"12":
            buffer[0] = digit
            yield b"t%c" % digit, buffer

    store.set_many(pairs(bytearray(1)))
    assert store.get_many(["t1", "t2"]) == [b"1", b"2"]
    store.json.set_many(pairs([None]))
    assert store.json.get_many(["t1", "t2"]) == [[49], [50]]
