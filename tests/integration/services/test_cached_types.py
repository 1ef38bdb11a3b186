"""Type checking of cached functions with mypy and pyright."""

import pytest
from tests.harness.tree import ROOT
from tests.harness.type_checkers import CHECKERS, expect_only_marked_errors

PROGRAM = """
from dataclasses import dataclass
from typing import Any, TypeVar, assert_type

import tenure
from tenure._services.caching.calls import CacheCalls

T = TypeVar("T")
store: CacheCalls = tenure.connect("127.0.0.1:1")

@store.cached(ttl=1)
def count(word: str) -> int: return 1

@store.cached(ttl=1)
async def fetch(word: str) -> int: return 1

@store.cached(ttl=1)
def first(items: list[T]) -> T: return items[0]

@store.cached(ttl=1)
async def last(items: list[T]) -> T: return items[-1]

@store.cached(ttl=1)
def document(number: int) -> Any: return {}

@store.cached(ttl=1)
async def download(number: int) -> Any: return {}

@dataclass
class Shop:
    @store.cached(ttl=1)
    def total(self, currency: str = "EUR") -> int: return 1

    @store.cached(ttl=1)
    async def stock(self, article: str) -> int: return 1

    @store.cached(ttl=1)
    def echo(self, value: T) -> T: return value

    @staticmethod
    @store.cached(ttl=1)
    def rate(currency: str) -> float: return 1.0

blocking: tenure.Cached[[str], int] = count
awaited: tenure.AsyncCached[[str], int] = fetch
loose: tenure.Cached[[int], Any] = document
bound: tenure.Cached[[str], int] = Shop().total

async def use(shop: Shop) -> None:
    assert_type(count("a"), int)
    assert_type(await fetch(word="a"), int)
    assert_type(first([len("a")]), int)
    assert_type(await last([repr(1)]), str)
    document(1)["title"].upper()
    (await download(1))["title"].upper()
    assert_type(shop.total(), int)
    assert_type(Shop.total(shop, "USD"), int)
    assert_type(await shop.stock("tea"), int)
    assert_type(shop.echo(repr(1)), str)
    assert_type(shop.rate("USD") + Shop.rate("USD"), float)
    count.invalidate("a")
    first.invalidate([1])
    document.invalidate(1)
    shop.total.invalidate("USD")
    Shop.total.invalidate(shop, "USD")
    count.invalidate_all()
    document.invalidate_all()
    shop.total.invalidate_all()
    await fetch.invalidate("a")
    await last.invalidate([1])
    await download.invalidate(1)
    await shop.stock.invalidate("tea")
    await fetch.invalidate_all()
    count(1)  # wrong
    document("one")  # wrong
    shop.total(1)  # wrong
    count.invalidate()  # wrong
    shop.total.invalidate(1)  # wrong
    fetch.invalidate("a")  # wrong
    await count.invalidate_all()  # wrong
"""
# Check only these modules, because mypy is slow on the whole package.
MODULES = [ROOT / "src/tenure/__init__.py", *(ROOT / "src/tenure/_services/caching").glob("*.py")]


@pytest.mark.long
@pytest.mark.uninstrumented
@pytest.mark.parametrize("checker", CHECKERS)
def test_type_checker_flags_exactly_the_invalid_calls(tmp_path, checker):
    expect_only_marked_errors(checker, PROGRAM, tmp_path, MODULES)
