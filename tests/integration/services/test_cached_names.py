"""Which calls of cached functions share an entry, and which entries an invalidation reaches."""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import functools
import inspect
import itertools
import pickle
import runpy
import sys
import weakref
from pathlib import Path
from unittest import mock

import pytest
from tests.harness.waiting import collect_garbage

from tenure._api.databases import Database
from tenure.testing import Sandbox

numbers = itertools.count()


@pytest.fixture
def store():
    return Sandbox().store


def names_in(store):
    return {key.split(b":")[2].decode() for key in Database(store._backend, 15).keys(b"")}


# ------------------------------------------------------------------------------------------------------------- scripts

SCRIPT = "@store.cached(ttl=600, name=name)\ndef load(day):\n    return next(numbers)\n"


@pytest.fixture
def run(store, tmp_path, monkeypatch):
    (tmp_path / "jobs").mkdir()
    for file in ("sales.py", "jobs/refunds.py", "jobs/__main__.py"):
        (tmp_path / file).write_text(SCRIPT)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    yield lambda how, what, run_name="__main__", name=None: how(
        what, {"store": store, "numbers": numbers, "name": name}, run_name
    )["load"]
    sys.modules.pop("jobs", None)


@pytest.mark.parametrize(
    ("how", "what", "run_name", "expected"),
    [
        (runpy.run_path, "sales.py", "__main__", "sales.load"),
        (runpy.run_path, "sales.py", "__mp_main__", "sales.load"),
        (runpy.run_path, "jobs", "__main__", "jobs.__main__.load"),
        (runpy.run_module, "jobs.refunds", "__main__", "jobs.refunds.load"),
    ],
)
def test_a_script_is_named_after_its_module_or_file(store, run, how, what, run_name, expected):
    run(how, what, run_name)("Monday")
    assert names_in(store) == {expected}


def test_a_program_without_a_file_keeps_its_name(store):
    exec(SCRIPT + "load(1)", {"__name__": "__main__", "store": store, "numbers": numbers, "name": None})
    assert names_in(store) == {"__main__.load"}


def test_a_script_also_invalidates_the_keys_of_older_processes(store, run):
    new, old = run(runpy.run_path, "sales.py"), run(runpy.run_path, "sales.py", name="__main__.load")
    for invalidate in (lambda: new.invalidate("Monday"), new.invalidate_all):
        assert new("Monday") != old("Monday")
        invalidate()
        assert not names_in(store)


# ------------------------------------------------------------------------------------------------------------ closures


class Tenant:
    def fetch(self):
        pass


def in_cell(store, value, name=None):
    @store.cached(ttl=600, name=name)
    def fetch():
        return [next(numbers), value is None]

    return fetch


def in_default(store, value):
    @store.cached(ttl=600)
    def fetch(tenant=value):
        return next(numbers)

    return fetch


def in_helper(store, value):
    def helper():
        return [next(numbers), value is None]

    @store.cached(ttl=600)
    def fetch():
        return helper()

    return fetch


def assigned_later(store, value):
    @store.cached(ttl=600)
    def fetch(depth=1):
        return fetch(0) if depth else [next(numbers), later is None]

    later = value
    return fetch


@pytest.mark.parametrize("make", [in_cell, in_default, in_helper, assigned_later])
def test_a_closure_with_other_values_neither_reads_nor_stores(store, caplog, make):
    tenant = Tenant()
    result = make(store, tenant)()
    assert make(store, tenant)() == result
    assert not caplog.text
    other = make(store, Tenant())
    assert result != other() != other()
    assert make(store, tenant)() == result
    other.invalidate_all()
    make(store, Tenant())()
    assert not names_in(store)
    assert caplog.text.count("is not cached") == 1


@pytest.mark.parametrize(
    ("first", "equal", "other"),
    [("a", "a", "b"), (1, 1, True), ([1], [1], [2]), (Path("a"), Path("a"), Path("b")), (len, len, abs)],
)
def test_closures_with_equal_values_share_their_results(store, first, equal, other):
    result = in_cell(store, first)()
    assert in_cell(store, equal)() == result != in_cell(store, other)()
    in_cell(store, other).invalidate()
    assert in_cell(store, equal)() != result


def test_an_application_may_be_built_again_with_another_store(store):
    for own in (store, Sandbox().store):
        fetch = in_cell(own, own)
        assert fetch() == fetch() == in_cell(own, own.aio)()
    assert in_cell(own, store)() != fetch() != in_cell(own, None)()


def test_a_closure_may_capture_what_cannot_be_examined(store):
    fetch = in_cell(store, weakref.proxy(Tenant()))
    assert fetch() == fetch()


def test_closures_with_a_name_share_their_results(store):
    assert in_cell(store, 1, "shared")() == in_cell(store, 2, "shared")()


def test_the_first_closure_keeps_no_object_alive(store):
    reference = weakref.ref(tenant := Tenant())
    result = in_cell(store, tenant)()
    del tenant
    collect_garbage()
    assert reference() is None
    assert in_cell(store, Tenant())() != result


def test_a_reset_of_the_sandbox_forgets_the_first_closure():
    box = Sandbox()
    in_cell(box.store, 1)()
    box.reset()
    assert in_cell(box.store, 2)() == in_cell(box.store, 2)()


# ----------------------------------------------------------------------------------------------------------- arguments

Status = enum.StrEnum("Status", "OPEN")
Level = enum.IntEnum("Level", "LOW")


@pytest.mark.parametrize(
    ("called", "invalidated"),
    [
        (("open", 1), (Status.OPEN, Level.LOW)),
        (("open", Level.LOW), (Status.OPEN, Level.LOW)),
        (([{"open": 1}],), ([{Status.OPEN: Level.LOW}],)),
        (("open",) * 40, (Status.OPEN,) * 40),
    ],
)
def test_invalidating_an_enum_also_deletes_the_result_of_its_plain_value(store, called, invalidated):
    function = store.cached(ttl=600, name="f")(lambda first, *more: next(numbers))
    assert function(*called) != function(*invalidated)
    function.invalidate(*invalidated)
    assert not names_in(store)


@pytest.mark.parametrize("by_keyword", [False, True])
def test_a_decorator_below_may_inject_an_argument(store, by_keyword):
    def inject(function):
        @functools.wraps(function)
        def wrapper(*args, **kwargs):
            return function(*args, db=Tenant(), **kwargs) if by_keyword else function(Tenant(), *args, **kwargs)

        return wrapper

    inner = (lambda user, db, page=1: next(numbers)) if by_keyword else (lambda db, user, page=1: next(numbers))
    orders = store.cached(ttl=600, name="orders")(inject(inner))
    result = orders(7)
    assert result == orders(user=7) == orders(7, page=1)
    assert len({result, orders(8), orders(7, page=2)}) == 3
    orders.invalidate(user=7)
    assert orders(7) != result
    with pytest.raises(TypeError):
        orders.invalidate(customer=7)


# ------------------------------------------------------------------------------------------------------------- methods


@pytest.fixture
def shop(store, monkeypatch):
    @dataclasses.dataclass(frozen=True)
    class Shop:
        id: int

        @store.cached(ttl=600)
        def total(self, currency="EUR"):
            """The sum."""
            return next(numbers)

        @store.cached(ttl=600)
        async def stock(self, article):
            return next(numbers)

        @staticmethod
        @store.cached(ttl=600)
        def rate(currency):
            return next(numbers)

    Shop.__qualname__, Shop.rate.__qualname__ = "Shop", "Shop.rate"
    monkeypatch.setitem(globals(), "Shop", Shop)  # for pickle
    return Shop(7)


def test_invalidate_binds_the_instance_and_still_takes_it_as_an_argument(shop):
    kind = type(shop)
    other = kind(8)
    kept = other.total("USD")
    for invalidate in (
        lambda: shop.total.invalidate("USD"),
        lambda: shop.total.invalidate(currency="USD"),
        lambda: shop.total.invalidate(shop, "USD"),
        lambda: other.total.invalidate(shop, "USD"),
        lambda: shop.total.invalidate(self=shop, currency="USD"),
        lambda: kind.total.invalidate(shop, "USD"),
    ):
        before = shop.total("USD")
        invalidate()
        assert before != shop.total("USD") == kind.total(shop, "USD")
    for arguments in ((), (shop,)):
        before = shop.total()
        shop.total.invalidate(*arguments)
        assert shop.total() != before
    assert other.total("USD") == kept
    with pytest.raises(TypeError):
        shop.total.invalidate("USD", "too many")


def test_coroutine_methods_and_static_methods_are_invalidated(shop, store):
    async def main():
        await shop.stock("tea")
        await shop.stock.invalidate("tea")

    asyncio.run(main())
    assert shop.rate("USD") == type(shop).rate("USD")
    shop.rate.invalidate("USD")
    assert not names_in(store)


def test_a_cached_method_still_looks_like_a_method(shop):
    assert inspect.ismethod(shop.total)
    assert inspect.isfunction(vars(type(shop))["total"])
    assert inspect.iscoroutinefunction(shop.stock)
    assert (str(inspect.signature(shop.total)), shop.total.__doc__) == ("(currency='EUR')", "The sum.")
    assert {shop.total} == {shop.total} == {weakref.WeakMethod(shop.total)()}
    assert weakref.ref(method := shop.total)() is method
    assert pickle.loads(pickle.dumps(shop.total))() == shop.total()
    assert pickle.loads(pickle.dumps(shop.rate)) is shop.rate
    with mock.patch.object(type(shop), "total", autospec=True, return_value="mocked"):
        assert shop.total() == "mocked"
    with mock.patch.object(type(shop).total, "invalidate") as invalidate:
        shop.total.invalidate("USD")
    invalidate.assert_called_once_with("USD")
