"""The result of `read` and `wait_for` is the caller's own."""

import asyncio
import collections
import contextvars
import dataclasses
import enum
import functools
import itertools
import threading
import types
import weakref

import attrs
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
    for kept in (ADMIN, MISSING, Size.SMALL, Order, len, lambda: None, lock, guarded, contextvars.Token.MISSING):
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


@pytest.mark.parametrize("original", [Order(1, Size.SMALL), SlottedChild(["ann"]), Names(["ann"]), ValueError("a")])
def test_object_with_only_immutable_attributes_is_copied_whole(shop, original):
    copy = shop.read(lambda _: original)
    assert (type(copy), repr(copy)) == (type(original), repr(original))
    assert copy is not original
    assert vars(copy) is not vars(original)
    assert shop.read(lambda _: ADMIN) is ADMIN


class ComputedSlot(Slotted):
    __slots__ = ("_names",)
    names = property(lambda self: [*self._names], lambda self, names: setattr(self, "_names", tuple(names)))


def test_values_that_a_property_computes_during_the_copy_are_not_confused(shop):
    originals = [ComputedSlot([number]) for number in range(10)]
    assert shop.read(lambda _: originals) == originals


@dataclasses.dataclass(frozen=True, slots=True)
class FrozenSlots:
    value: object


@attrs.frozen
class FrozenAttrs:
    value: object


class FrozenModel(pydantic.BaseModel, frozen=True):
    value: object


Named = collections.namedtuple("Named", "value")
WRAPPERS = {
    "tuple": (lambda value: (value,), lambda found: found[0]),
    "frozendict": (lambda value: frozendict(key=value), lambda found: found["key"]),
    "dataclass": (lambda value: Price(value, Size.SMALL), lambda found: found.cents),
    **{
        cls.__name__: (lambda value, cls=cls: cls(value=value), lambda found: found.value)
        for cls in (FrozenSlots, FrozenAttrs, Named)
    },
}


@pytest.mark.parametrize(("wrap", "unwrap"), WRAPPERS.values(), ids=WRAPPERS)
def test_frozen_value_is_copied_only_if_it_contains_something_mutable(shop, wrap, unwrap):
    immutable, mutable = wrap(frozenset({("a", *range(100))})), wrap(([1], *range(100)))
    for _ in range(2):  # the second time, large values are remembered
        assert shop.read(lambda _: immutable) is immutable
        assert shop.read(lambda _: [immutable])[0] is immutable
        copy = shop.read(lambda _: mutable)
        assert (type(copy), copy) == (type(mutable), mutable)
        assert unwrap(copy)[0] is not unwrap(mutable)[0]


@dataclasses.dataclass(frozen=True)
class WithCache:
    @functools.cached_property
    def parts(self):
        return []


@dataclasses.dataclass(frozen=True)
class WithOwnCache:
    def remember(self):
        object.__setattr__(self, "parts", [])


class Lazy:
    def __get__(self, instance, owner):
        return self if instance is None else vars(instance).setdefault("parts", [])


@dataclasses.dataclass(frozen=True)
class WithDescriptor:
    parts = Lazy()


def memoized(method):
    @functools.wraps(method)
    def wrapper(self):
        return self.__dict__.setdefault("memo", method(self))

    return wrapper


@dataclasses.dataclass(frozen=True)
class WithDecorator:
    @memoized
    def parts(self):
        return []


@attrs.frozen
class AttrsWithCache:
    @functools.cached_property
    def parts(self):
        return []


class WithPrivate(FrozenModel):
    _visits: int = 0


class WithUndeclaredPrivate(FrozenModel):
    def visit(self):
        self._visits = 1


class WithExtras(FrozenModel, extra="allow"):
    pass


class OpenPrice(Price):
    pass


class OpenNamed(Named):
    pass


@pytest.mark.parametrize(
    "original",
    [
        *(cls() for cls in (WithCache, WithOwnCache, WithDescriptor, WithDecorator, AttrsWithCache)),
        *(cls(value=1) for cls in (FrozenModel, WithPrivate, WithUndeclaredPrivate, WithExtras, OpenNamed)),
        OpenPrice(1, Size.SMALL),
    ],
    ids=lambda original: type(original).__name__,
)
def test_frozen_object_that_can_still_change_is_copied(shop, original):
    (copy,) = shop.read(lambda _: (original,))
    assert copy == original
    assert copy is not original


def test_copy_of_a_model_shares_nothing_with_it(shop):
    class Visited(pydantic.BaseModel, extra="allow"):
        tags: list[str]
        size: int = 0
        _visits: list[int] = pydantic.PrivateAttr(default_factory=list)

    original = Visited(tags=["new"], notes=[])
    copy = shop.read(lambda _: original)
    assert (copy, copy.model_fields_set) == (original, {"tags", "notes"})
    for items in (copy.tags, copy.notes, copy._visits):
        items.append(1)
    copy.size = copy.other = 1
    assert (original, original.model_fields_set) == (Visited(tags=["new"], notes=[]), {"tags", "notes"})


def test_shared_parts_and_cycles_survive_the_copy(shop):
    original = Price([], Size.SMALL)
    original.cents.extend([original, slotted := Slotted(original.cents), slotted])
    copy = shop.read(lambda _: original)
    assert copy is not original
    assert copy.cents[0] is copy
    assert copy.cents[1] is copy.cents[2] is not slotted
    assert copy.cents[1].names is copy.cents


@pytest.mark.parametrize("are_others_kept", [False, True])
def test_remembered_value_is_released_after_later_reads(shop, are_others_kept):
    values = [frozenset(range(100))]
    first = weakref.ref(shop.read(lambda _: values[0]))
    if are_others_kept:
        values += [shop.read(lambda _: frozenset(range(100))) for _ in range(40)]
    del values[0]
    if not are_others_kept:
        shop.read(lambda _: frozenset(range(100)))
    assert first() is None


class Registry(type):
    def __getattr__(cls, name):
        raise (AttributeError if name.startswith("__") and name != "__attrs_attrs__" else KeyError)(name)


class Registered(metaclass=Registry):
    def __init__(self):
        self.tags = []


def test_result_whose_class_cannot_be_inspected_is_still_copied(shop):
    original = Registered()
    copy = shop.read(lambda _: original)
    assert (type(copy), copy.tags, copy.tags is original.tags) == (Registered, [], False)
