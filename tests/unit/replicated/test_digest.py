"""Equal states have equal digests in every process, and different states have different ones."""

import collections
import collections.abc
import dataclasses
import datetime
import decimal
import enum
import functools
import itertools
import json
import os
import pathlib
import pickle
import random
import subprocess
import sys
import time
import types
import typing
import uuid

import attrs
import pytest
from tests.harness.tree import ROOT

from tenure.replicated._digest import MAX_NAMES, digests_of
from tenure.replicated._loading import loads
from tenure.replicated._pickling import dumps

np, pydantic, containers = map(pytest.importorskip, ("numpy", "pydantic", "sortedcontainers"))
SortedDict, SortedList, SortedSet = containers.SortedDict, containers.SortedList, containers.SortedSet

TOWNS = ["Bern", "Graz", "Lyon", "Oslo", "Pisa", "Riga", "Turku", "York"]


class Owner:
    @functools.cached_property
    def title(self):
        return "cached"


class Town:
    size = "small"

    def __init__(self, name):
        self.name, self.roads = name, set()


class Tags(set):
    pass


class Slotted:
    __slots__ = ("note", "towns")

    def __init__(self, towns):
        self.towns = towns


@dataclasses.dataclass
class Trip:
    towns: frozenset
    stops: list = dataclasses.field(default_factory=list)

    @functools.cached_property
    def length(self):
        return len(self.towns)


@dataclasses.dataclass(frozen=True, slots=True)
class Point:
    x: object


class Ticket(pydantic.BaseModel, extra="allow"):
    town: str
    zones: set[str] = pydantic.Field(default_factory=set)
    _checks: int = 0

    @functools.cached_property
    def label(self):
        return self.town.upper()


@attrs.frozen(cache_hash=True, slots=False)
class Key:
    name: str


@attrs.define
class Seat:
    number: int


class Leg(typing.NamedTuple):
    town: str
    others: frozenset


class Kind(enum.Flag):
    BUS = 1
    TRAIN = 2


def road_map(extra_road=None):
    towns, choices = [Town(f"town {number}") for number in range(50)], random.Random(4)
    for town in towns:
        town.roads = set(choices.sample(towns, 3))
    if extra_road is not None:
        towns[extra_road].roads.add(towns[extra_road])
    return set(towns)


def ring_of_keys():
    one, other = Town("one"), Town("other")
    one.roads, other.roads = {other: 1}, {one: 2}
    return {one: other, other: one}


def advanced(iterator, steps):
    for _ in range(steps):
        next(iterator)
    return iterator


def checked_ticket(checks):
    ticket = Ticket(town="Bern")
    ticket._checks = checks
    return ticket


# Each kind of state, and a read that must not change its digest.
KINDS = {
    "set": (lambda: set(TOWNS), len),
    "subclass of set": (lambda: Tags(TOWNS), len),
    "dict filled from a set": (lambda: dict.fromkeys(set(TOWNS), 0), len),
    "defaultdict": (lambda: collections.defaultdict(set, all=set(TOWNS)), lambda towns: towns.get("none")),
    "Counter": (lambda: collections.Counter(set(TOWNS)), lambda counts: counts["none"]),
    "frozendict": (lambda: frozendict(all=frozenset(TOWNS)), hash),
    "deque": (lambda: collections.deque(TOWNS, 9), len),
    "namespace": (lambda: types.SimpleNamespace(towns=set(TOWNS)), repr),
    "named tuple": (lambda: Leg("Bern", frozenset(TOWNS)), hash),
    "scalars": (lambda: [10**5000, -(2**63), "é😀\ud800", bytearray(b"x"), range(3), 1j, float("nan")], len),
    "slots": (lambda: Slotted(set(TOWNS)), repr),
    "dataclass": (lambda: Trip(frozenset(TOWNS)), lambda trip: trip.length),
    "frozen dataclass": (lambda: Point(frozenset(TOWNS)), hash),
    "pydantic": (lambda: Ticket(town="Bern", zones=set(TOWNS), seat=4), lambda ticket: ticket.label),
    "attrs": (lambda: [Key("Bern"), Seat(4)], lambda values: hash(values[0])),
    "enum": (lambda: {Kind.BUS, Kind.BUS | Kind.TRAIN}, repr),
    "exception": (lambda: ValueError("none", set(TOWNS)), repr),
    "cycles through sets": (road_map, len),
    "cycles through keys": (ring_of_keys, len),
    "times": (lambda: [datetime.datetime(2030, 1, 1, tzinfo=datetime.UTC), datetime.timedelta(1)], repr),
    "library values": (lambda: [decimal.Decimal("1.10"), uuid.UUID(int=5), pathlib.Path("a") / "b"], repr),
    "random generator": (lambda: random.Random(5), repr),
    "classes and functions": (lambda: [Town, road_map, len, functools.partial(max, 1), list[int]], repr),
    "count": (lambda: advanced(itertools.count(1), 3), repr),
    "cycle, first round": (lambda: advanced(itertools.cycle(TOWNS), 3), repr),
    "cycle, second round": (lambda: advanced(itertools.cycle(TOWNS), 11), repr),
    "iterator over keys": (lambda: advanced(iter(dict.fromkeys(TOWNS)), 3), repr),
    "chain": (lambda: advanced(itertools.chain(TOWNS, TOWNS), 3), repr),
    "array": (lambda: [np.arange(12.0).reshape(3, 4).T[::2], np.zeros(0), np.array(5), np.float32(1)], repr),
    "unusual arrays": (
        lambda: [
            np.array([set(TOWNS), None]),
            np.zeros(2, np.dtype("i1,f8", align=True)),
            np.array(TOWNS, "T"),
            np.arange(9, dtype=np.longdouble) / 3,
            np.array(["2030-01-01"], "M8[D]"),
            np.frombuffer(bytes(range(16)), ">u2")[::2],
        ],
        repr,
    ),
    "sorted containers": (
        lambda: [SortedList(range(3000)), SortedSet(TOWNS), SortedDict(dict.fromkeys(set(TOWNS)))],
        lambda values: values[0][1500],
    ),
}


def digest(value):
    return digests_of(Owner(), {"value": value}, lambda *_: None)[0]["value"]


def print_digests():
    print(json.dumps({name: digest(make()) for name, (make, _) in KINDS.items()}))


def test_digests_do_not_depend_on_the_hash_seed():
    program = f"from {__name__} import print_digests; print_digests()"
    for seed in ("1", "2"):
        environment = os.environ | {"PYTHONHASHSEED": seed}
        printed = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, env=environment)
        assert json.loads(printed) == {name: digest(make()) for name, (make, _) in KINDS.items()}


@pytest.mark.parametrize("kind", KINDS)
def test_neither_a_reload_nor_a_read_changes_the_digest(kind):
    make, read = KINDS[kind]
    before = digest(value := make())
    assert digest(loads(dumps(value))) == before
    read(value)
    assert digest(value) == before


def resized(town, size):
    town.size = size
    return town


def without_stops(trip):
    del trip.stops
    return trip


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ([shared := (1, [2]), shared], [(1, [2]), (1, [2])]),
        (float("nan"), -float("nan")),
        (Town("Bern"), resized(Town("Bern"), "small")),
        (Trip(frozenset()), without_stops(Trip(frozenset()))),
        (Ticket(town="Bern"), Ticket(town="Bern", zones=set())),
        (np.arange(6).reshape(2, 3), np.asfortranarray(np.arange(6).reshape(2, 3))),
    ],
)
def test_values_that_behave_alike_have_one_digest(one, other):
    assert digest(one) == digest(other)


def test_different_values_have_different_digests():
    values = [
        *(None, False, True, 0, 1, -1, 2**64, -(2**64), 1.0, 0.0, -0.0, float("nan")),
        *("", "a", "ab", "扡", "a\0", b"", b"a", "x" * 99 + "a", "x" * 99 + "b"),
        *([], (), set(), {}, [1, 2], [2, 1], (1, 2), {1, 2}, {1: 2}, {2: 1}, [[1], []], [[], [1]]),
        *({"a": 1, "b": 2}, {"a": 2, "b": 1}, collections.deque([1, 2]), collections.deque([2, 1])),
        *(road_map(), road_map(5), road_map(6), ring_of_keys(), Town("Bern"), resized(Town("Bern"), "large")),
        *(Point(1), Point(2), Slotted(1), Slotted(2), Seat(1), Seat(2), Leg("a", 1), Leg("a", 2), Kind.BUS, Kind.TRAIN),
        *(Ticket(town="Bern"), Ticket(town="Graz"), Ticket(town="Bern", seat=1), checked_ticket(1)),
        *(decimal.Decimal("1.1"), decimal.Decimal("1.10"), uuid.UUID(int=1), uuid.UUID(int=2), len, max, Town, Trip),
        *(np.zeros(4), np.zeros((2, 2)), np.zeros(4, "i8"), np.ones(4), SortedList([1]), SortedList([2])),
        *(itertools.count(1), itertools.count(2), random.Random(1), random.Random(2)),
    ]
    by_digest = collections.defaultdict(list)
    for value in values:
        by_digest[digest(value)].append(value)
    assert [same for same in by_digest.values() if len(same) > 1] == []


def test_references_to_the_object_and_its_caches_do_not_count():
    owner = Owner()
    owner.parts, owner.count = [owner], 1
    before, _ = digests_of(owner, vars(owner), lambda *_: None)
    assert owner.title
    owner.count = 2
    after, _ = digests_of(owner, vars(owner), lambda *_: None)
    assert [name for name in after if after[name] != before[name]] == ["count"]


def test_digests_of_many_attributes_fit_in_the_smallest_message():
    attributes = {f"{number:080}": number for number in range(1000)} | {"long" * 5000: 0}
    attributes["kinds"] = [collections.namedtuple(f"Kind{number}", "x")(1) for number in range(200)]
    digests, layouts = digests_of(Owner(), attributes, lambda *_: None)
    assert len(digests) == MAX_NAMES + 1
    assert len(pickle.dumps((digests, layouts))) < 7500
    assert digests_of(Owner(), attributes | {f"{999:080}": 0}, lambda *_: None)[0] != digests


@pytest.mark.parametrize(
    "make", [lambda: list(range(99_999)), lambda: bytes(9 << 20), lambda: "x" * (9 << 20), lambda: np.zeros(1 << 20)]
)
def test_walk_of_a_large_value_can_be_interrupted(make):
    def interrupt():
        raise TimeoutError

    with pytest.raises(TimeoutError):
        digests_of(Owner(), {"value": make()}, interrupt)


@pytest.mark.parametrize("kind", [list, set, dict])
def test_container_that_is_emptied_during_a_pause_is_not_read_after_its_end(kind):
    items = kind({f"item {number}": [number] for number in range(99_999)})
    try:
        changed = digests_of(Owner(), {"value": items}, items.clear)[0]["value"]
    except RuntimeError:
        changed = None
    assert not items
    assert changed != digest(items)


def test_chain_that_is_too_deep_raises():
    chain = None
    for _ in range(500_000):
        chain = [chain]
    with pytest.raises(RecursionError):
        digest(chain)


class Span(collections.abc.Set):
    def __init__(self, stop):
        self.stop = stop

    def __contains__(self, number):
        return 0 <= number < self.stop

    def __iter__(self):
        return iter(range(self.stop))

    def __len__(self):
        return self.stop


class ReducedSpan(Span):
    def __reduce__(self):
        return type(self), (self.stop,)


class SlowSpan(ReducedSpan):
    def __iter__(self):
        return (time.sleep(0.02) for _ in range(self.stop))


class SlowToPickle:
    def __getstate__(self):
        time.sleep(0.02)


class Index(dict):
    pass


@pytest.mark.parametrize("cls", [Span, ReducedSpan])
@pytest.mark.parametrize("stop", [2**40, 2**96])
def test_set_that_computes_its_items_is_digested_by_what_it_stores(cls, stop):
    assert digest(cls(stop)) == digest(cls(stop)) != digest(cls(stop + 1))


@pytest.mark.system
@pytest.mark.parametrize("value", [SlowSpan(5), [SlowToPickle() for _ in range(5)]], ids=["items", "objects"])
def test_clock_is_checked_between_slow_steps_of_the_users_code(value):
    pauses = []
    digests_of(Owner(), {"value": value}, lambda: pauses.append(None))
    assert len(pauses) >= 5


@pytest.mark.parametrize(
    "make",
    [
        lambda: Index.fromkeys(range(50_000)),
        lambda: SortedDict.fromkeys(range(50_000)),
        lambda: np.zeros(50_000, dtype="i4,f8"),
        lambda: np.zeros((2000, 2000), order="F"),
    ],
)
def test_conversion_of_a_whole_container_is_announced_before_it_begins(make):
    def refuse_long_step(next_step_s=0.0):
        if next_step_s > 0.035:
            raise TimeoutError

    with pytest.raises(TimeoutError):
        digests_of(Owner(), {"value": make()}, refuse_long_step)


@pytest.mark.parametrize(
    "addition",
    [
        "def clear(self): self.history = []",
        "def __setstate__(self, state): vars(self).update({'history': []} | state)",
    ],
)
def test_plain_class_that_gains_an_attribute_has_another_layout(addition):
    def layouts(further_line):
        exec(f"class Job:\n def __init__(self): self.name = ''\n {further_line}", names := {"__name__": "models"})
        return digests_of(Owner(), {"job": names["Job"]()}, lambda: None)[1]

    assert layouts("pass") == layouts("def describe(self): return self.name") != layouts(addition)
    assert layouts("pass").keys() == layouts(addition).keys()
