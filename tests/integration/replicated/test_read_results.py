"""The result of `read` and `wait_for` is the caller's own."""

import asyncio
import collections
import dataclasses
import enum
import itertools
import threading
import types

import numpy as np
import pydantic
import pytest
from tests.harness.timing import STABLE

from tenure.replicated import Replicated, command

Size = enum.Enum("Size", "SMALL LARGE")


class Role:
    pass


ADMIN, MISSING = Role(), object()


@dataclasses.dataclass
class Order:
    shop: object
    lines: list


class Customer(pydantic.BaseModel):
    tags: list[str]


class Shop:
    def __init__(self):
        self.names, self.groups = ["ann"], {"admins": ["ann"]}
        self.recent, self.weights = collections.deque([["hat"]]), np.zeros(2)
        self.order, self.customer = Order(self, ["hat"]), Customer(tags=["new"])
        self.rota, self.role = itertools.cycle("ab"), None

    @command
    def promote(self):
        self.role = (ADMIN, Size.LARGE)

    def describe(self):
        parts = (self.names, self.groups, self.recent, self.weights, self.order.lines, self.customer)
        return repr(parts)


@pytest.fixture
def shop(tmp_path):
    with Replicated(Shop, tmp_path, config=STABLE) as opened:
        yield opened


@pytest.fixture(params=["read", "wait_for", "aio.read", "aio.wait_for"])
def read(request, shop):
    if request.param.startswith("aio."):
        return lambda function: asyncio.run(getattr(shop.aio, request.param.removeprefix("aio."))(function))
    return getattr(shop, request.param)


def test_no_change_to_a_result_reaches_the_state(shop, read):
    lock = threading.Lock()
    local_class = collections.namedtuple("Summary", "names")
    lists = [
        read(lambda state: state.names),
        read(lambda state: state.groups)["admins"],
        read(lambda state: dict(state.groups))["admins"],
        read(lambda state: (1, state.names))[1],
        read(lambda state: state.recent)[0],
        read(lambda state: state.order).lines,
        read(lambda state: state.customer).tags,
        read(lambda state: state).order.shop.names,
        read(lambda state: local_class(state.names)).names,
        read(lambda state: {"lock": lock, "names": [lock, state.names]})["names"][1],
        read(lambda state: types.MappingProxyType(state.groups))["admins"],
        *read(lambda state: state.groups.values()),
        *dict(read(lambda state: state.groups.items())).values(),
    ]
    before = shop.read(Shop.describe)
    for found in lists:
        assert len(found) == 1
        found.append("mallory")
    read(lambda state: [state.weights])[0][0] = 1
    assert shop.read(Shop.describe) == before
    assert [next(read(lambda state: state.rota)) for _ in range(2)] == ["a", "a"]


def test_constants_and_objects_that_cannot_be_copied_keep_their_identity(shop, read):
    shop.call(Shop.promote)
    lock, guarded = threading.Lock(), Order(threading.Lock(), [])
    assert read(lambda state: state.role) == (ADMIN, Size.LARGE)
    for kept in (ADMIN, MISSING, Size.SMALL, Order, len, lambda: None, lock, guarded):
        assert read(lambda _, kept=kept: kept) is kept
        assert read(lambda _, kept=kept: [kept])[0] is kept


def test_reference_to_the_replicated_object_does_not_copy_the_whole_state(shop):
    assert id(shop.read(lambda state: state.order).shop) == shop.read(id)


@dataclasses.dataclass(frozen=True)
class Price:
    cents: int
    size: Size


@dataclasses.dataclass(slots=True)
class Slotted:
    names: list


class SlottedChild(Slotted):
    pass


class Names(list):
    pass


@pytest.mark.parametrize("original", [Price(1, Size.SMALL), SlottedChild(["ann"]), Names(["ann"]), ValueError("a")])
def test_object_with_only_immutable_attributes_is_copied_whole(shop, original):
    copy = shop.read(lambda _: original)
    assert (type(copy), repr(copy)) == (type(original), repr(original))
    assert copy is not original
    assert vars(copy) is not vars(original)
    assert shop.read(lambda _: ADMIN) is ADMIN
