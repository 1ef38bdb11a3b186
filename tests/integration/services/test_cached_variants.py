"""Calls with one key that must not share a result: arguments with extra state, and functions with one name."""

import asyncio
import collections
import dataclasses
import functools
import itertools
import math
import threading
import typing
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from pathlib import Path

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure
from tenure._api.databases import Database
from tenure._services.caching import computation, functions
from tenure._services.caching.keys import KeyBuilder, form_of, forms_of
from tenure._services.caching.store_calls import BlockingCalls
from tenure.testing import Sandbox

numbers = itertools.count()


@pytest.fixture
def store():
    return Sandbox().store


def counting(store, **options):
    return store.cached(**{"ttl": 600, "name": "f", "timeout": HANG_S} | options)(lambda value: next(numbers))


# ----------------------------------------------------------------------------------------------------------- arguments


@dataclasses.dataclass
class Request:
    path: object = "/inbox"

    @functools.cached_property
    def connection(self):
        return object()


@dataclasses.dataclass
class Box[T]:
    content: object = None


@dataclasses.dataclass
class Rows(list):
    title: str = ""


@dataclasses.dataclass
class Failure(Exception):
    code: int = 0


class Slotted(Request):
    __slots__ = ("user",)


class Text(str):
    __slots__ = ("__dict__",)


class Options(dict):
    pass


class Pair(typing.NamedTuple):
    first: int


class TaggedPair(Pair):
    pass


def tagged(value, user):
    value.user = user
    return value


def rows_of(item):
    (rows := Rows()).append(item)
    return rows


VARIANTS = {
    "attribute": lambda n: tagged(Request(), n),
    "slot": lambda n: tagged(Slotted(), n),
    "nested": lambda n: {"requests": [Request(tagged(Request(), n))]},
    "state of the state": lambda n: tagged(Request(), tagged(Request(), n)),
    "position": lambda n: [tagged(Request(), 1) if index == n else Request() for index in range(2)],
    "path": lambda n: tagged(Request(), Path(str(n))),
    "text": lambda n: tagged(Text("a"), n),
    "dictionary": lambda n: tagged(Options(), n),
    "named tuple": lambda n: tagged(TaggedPair(1), n),
    "subclass": lambda n: (str, Text)[n]("<b>"),
    "type argument": lambda n: Box[(int, str)[n]](),
    "items of a dataclass": rows_of,
    "order of a dictionary": lambda n: [dict.fromkeys(("ab", "ba")[n])],
    "order of a frozendict": lambda n: Request(frozendict.fromkeys(("ab", "ba")[n])),
    "order": lambda n: collections.OrderedDict.fromkeys(("ab", "ba")[n]),
    "default factory": lambda n: collections.defaultdict((int, list)[n]),
    "fold": lambda n: datetime(2026, 10, 25, 2, 30, fold=n),  # noqa: DTZ001
}


@pytest.mark.parametrize("make", VARIANTS.values(), ids=VARIANTS)
def test_arguments_with_other_extra_state_have_their_own_results_and_one_invalidation(store, make):
    function = counting(store)
    for invalidated in (0, 1):
        before = [function(make(0)), function(make(1))]
        assert before[0] != before[1]
        assert [function(make(0)), function(make(1))] == before
        function.invalidate(make(invalidated))
        assert min(function(make(0)), function(make(1))) > max(before)


def containing_itself():
    request = Request()
    return tagged(request, request)


@pytest.mark.parametrize("value", [tagged(Text("a"), object()), containing_itself(), Failure()], ids=type)
def test_argument_with_state_that_no_key_can_hold_runs_uncached(store, value):
    function = counting(store)
    assert function(value) != function(value)
    function.invalidate(value)


def test_value_of_a_cached_property_is_not_state(store):
    function, request = counting(store), Request()
    result = function(request)
    assert request.connection
    assert function(request) == result


def test_extra_state_changes_no_key():
    """Every release must be able to invalidate the call."""
    keys = KeyBuilder(lambda value: None, "f", "json")
    one, other = (keys.identify(keys.encode((value,), {})) for value in (tagged(Request(), "ann"), Request()))
    assert one[:2] == other[:2]


def test_frozendict_is_an_argument_like_the_equal_dictionary(store):
    function = counting(store)
    result = function(frozendict(a=1, b=frozendict(c=[2])))
    assert result == function({"a": 1, "b": {"c": [2]}}) != function(frozendict(a=2))
    function.invalidate(frozendict(a=1.0, b={"c": [2]}))
    assert function({"a": 1, "b": {"c": [2]}}) != result


# ----------------------------------------------------------------------------------------------------------- namesakes


class Bank:
    """Records the computations. A digest does not cover the attributes of a class."""

    runs: typing.ClassVar[list[str]] = []


@pytest.fixture
def make_worker(monkeypatch):
    """Return a function that builds a worker's cached function, which has captured the worker's token."""

    def make(store, token, **options):
        @store.cached(**{"ttl": 600, "name": "rate", "timeout": HANG_S} | options)
        def rate(currency):
            Bank.runs.append(token)
            return 1.5

        return rate

    monkeypatch.setattr(Bank, "runs", [])
    return make


@pytest.mark.parametrize("serializer", ["json", "pickle"])
@pytest.mark.parametrize("argument", ["USD", 1.0], ids=["plain", "indexed"])
def test_workers_with_other_captured_values_compute_once_each(connect, make_worker, serializer, argument):
    store = connect()
    name = f"rate {serializer} {argument}"
    workers = [make_worker(store, token, serializer=serializer, name=name) for token in "abc"]
    with ThreadPoolExecutor(6) as pool:
        assert set(pool.map(lambda rate: rate(argument), workers * 10)) == {1.5}
    assert sorted(Bank.runs) == ["a", "b", "c"]


def test_side_entry_is_unreachable_after_an_invalidation_even_if_the_main_result_is_the_same(store, make_worker):
    main, side = make_worker(store, "a"), make_worker(store, "b")
    for invalidating in (main, side):
        main("USD"), side("USD")
        invalidating.invalidate("USD")
    main("USD"), side("USD")
    assert Bank.runs == ["a", "b"] * 3


def test_order_of_keyword_arguments_counts_only_if_the_function_can_see_it(store):
    function = store.cached(ttl=600, name="f")(lambda a, b, **rest: [next(numbers), *rest])
    first = function(a=1, b=2, x=3, y=4)
    assert (function(b=2, a=1, x=3, y=4), function(a=1, b=2, y=4, x=3)[1:]) == (first, ["y", "x"])


@pytest.mark.parametrize("argument", ["USD", 1.0], ids=["plain", "indexed"])
def test_invalidation_frees_the_callers_that_wait_for_a_hung_side_entry(store, monkeypatch, argument):
    began, waits, ended, sleep = threading.Event(), threading.Event(), threading.Event(), BlockingCalls.sleep

    def changed(currency):
        if began.is_set():
            return "fresh"
        began.set()
        ended.wait(HANG_S)
        return "outdated"

    monkeypatch.setattr(BlockingCalls, "sleep", lambda *arguments: waits.set() or sleep(*arguments))
    counting(store)(argument)
    function = store.cached(ttl=600, name="f", timeout=HANG_S)(changed)
    with ThreadPoolExecutor(2) as pool:
        hung = pool.submit(function, argument)
        assert began.wait(HANG_S)
        waiter = pool.submit(function, argument)
        assert waits.wait(HANG_S)
        function.invalidate(argument)
        assert (waiter.result(HANG_S), hung.done()) == ("fresh", False)
        ended.set()
    assert function(argument) == "fresh"


def test_hit_of_a_side_entry_takes_one_request_over_a_connection(tmp_path, make_worker, monkeypatch):
    with (
        tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as member,
        tenure.connect(member.engine.redis_address, timeout=HANG_S) as store,
    ):
        main, side, reads, read = make_worker(store, "a"), make_worker(store, "b"), [], BlockingCalls.read
        main("USD"), side("USD")
        monkeypatch.setattr(BlockingCalls, "read", lambda *arguments: reads.append(1) or read(*arguments))
        side("USD"), side("USD")
        assert (len(reads), Bank.runs) == (2, ["a", "b"])


def test_side_entry_gives_way_to_the_main_entry_once_that_is_free(store, make_worker):
    main, side = make_worker(store, "a"), make_worker(store, "b")
    main("USD"), side("USD")
    side.invalidate("USD")
    side("USD"), make_worker(store, "b")("USD")
    assert Bank.runs == ["a", "b", "b"]


def test_side_entry_of_a_result_without_a_ttl_expires(store, make_worker):
    for token in "ab":
        make_worker(store, token, ttl=math.inf)("USD")
    data = Database(store._backend, 15)
    main, index, side = sorted(data.ttl_ms(key) for key in data.keys(b""))
    assert main == index == -1
    assert 0 < side <= computation.MAX_SIDE_TTL_MS


def test_side_entries_are_read_from_memory(tmp_path, monkeypatch):
    with tenure.open(tmp_path, config=STABLE) as store:

        @store.cached(ttl=600, timeout=HANG_S)
        async def awaited(value):
            return next(numbers)

        function, requests = counting(store), [tagged(Request(), user) for user in "ab"]
        calls = [function, lambda request: asyncio.run(awaited(request))]
        results = [call(request) for call in calls for request in requests]
        monkeypatch.setattr(functions, "Computation", None)
        assert [call(request) for call in calls for request in requests] == results


@pytest.mark.parametrize("mode", ["given", "plain", "unique", "state", "common"])
@pytest.mark.parametrize("items", [["b", "é'", ""], [2, -1, 10**30], [1, True], [1, "1"], []])
def test_form_of_a_collection_is_made_of_the_forms_of_its_items(items, mode):
    assert list(forms_of(items, mode)) == [form_of(item, mode) for item in items]
