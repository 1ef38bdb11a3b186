"""Compatibility with the formats introduced in release c2fd04af.

The sample has unfinished commits over groups, detached holds, permits that the leader granted, marks of cache entries,
typed records and cached results, and checkpoints of a class with iterators. The writers were killed.
"""

import dataclasses
import enum
import itertools
import sys
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import NamedTuple
from uuid import UUID

import pytest
from tests.faults.samples import CONFIG, Sample

import tenure
from tenure._api.databases import Database
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.errors import LockNotHeld
from tenure.replicated import Replicated, command

CENTURY_S = 100 * 365 * 86400
ALONE = {1: "127.0.0.1:0"}

Rights = enum.Flag("Rights", ["READ", "WRITE"])
Colour = enum.Enum("Colour", {"RED": "red", "BLUE": "blue"})


class Offer(NamedTuple):
    colour: Colour
    cents: int


@dataclasses.dataclass(frozen=True)
class Order:
    id: UUID
    at: datetime
    local: datetime
    day: date
    hour: time
    wait: timedelta
    total: Decimal
    seal: bytes
    file: Path
    rights: Rights
    pair: tuple[int, str]
    lines: frozendict[UUID, Decimal]


class Till:
    receipts = itertools.count(1)

    def __init__(self):
        self.sold = []

    @command
    def sell(self):
        self.sold.append(next(self.receipts))
        return self.sold


@pytest.fixture
def sample(tmp_path):
    return Sample("c2fd04af", tmp_path)


def test_recorded_tickets_still_renew_their_holds(sample):
    with tenure.open(sample.folder / "services", config=CONFIG) as store:
        for part, noted in enumerate(sample.contents["noted"]["services"]["holds"], 1):
            holds = {
                "lock": store.lock(f"builds/{part}", ttl=CENTURY_S),
                "role": store.elected(f"chair/{part}", ttl=CENTURY_S),
                "permit": store.semaphore(f"exports/{part}", 2, ttl=CENTURY_S),
                "key": store.ephemeral(f"agents/{part}", b"starting", ttl=CENTURY_S),
            }
            for kind, hold in holds.items():
                hold.renew(noted[kind]["ticket"])
                with pytest.raises(LockNotHeld):
                    hold.renew(noted[kind]["stale"])
            permits = sorted(owner.token for owner in holds["permit"].owners())
            assert permits == [noted["permit"]["token"], noted["permit"]["beside"]]


def test_recorded_records_keep_their_bytes_when_read_and_written_again(sample):
    with tenure.open(sample.folder / "services", config=CONFIG) as store:
        orders, stored = store.records("orders/", Order), dict(store.items("orders/"))
        assert {key.decode(): store.json[key] for key in stored} == sample.contents["services"]["orders as stored"]
        for id, order in list(orders.items()):
            orders[id] = order
        assert dict(store.items("orders/")) == stored


def test_recorded_results_of_another_function_are_neither_served_nor_in_the_way(sample):
    def taxed(cents: int) -> Offer:
        return Offer(Colour.BLUE, cents)

    with tenure.open(sample.folder / "services", config=CONFIG) as store:
        cached = store.cached(name="taxed", ttl=CENTURY_S)(taxed)
        assert [cached(100), cached(100)] == [taxed(100)] * 2


def test_recorded_commits_over_groups_end_as_they_were_decided(sample):
    folder, meant = sample.folder / "groups-in-one-process", sample.contents["groups-in-one-process"]
    with NativeEngine(
        KeyValueMachine(), directory=folder, cluster_id="shop", member_id=1, members=ALONE, config=CONFIG, groups=3
    ) as engine:
        store = ShardedCoordinator.over(engine).kv
        for name, balances in meant["accounts"].items():
            assert list(map(int, store.get_many([f"{{{tag}}}/accounts/{name}" for tag in "bca"]))) == balances
        assert {key.decode(): value.decode() for key, value in store.items("{b}/notes/")} == meant["notes"]


def test_recorded_marks_keep_their_meaning(sample):
    meant = sample.contents["marks"]["what stays in a full store"]
    with tenure.open(sample.folder / "marks", cluster="shop", members=ALONE, config=CONFIG) as store:
        Database(store._backend, 0).write(b"TENURE.CONFIG", b"maxmemory", b"1")
        left = {number: [key.decode() for key in Database(store._backend, int(number)).keys(b"")] for number in meant}
    assert left == meant


def test_recorded_checkpoint_has_the_iterator_of_a_class_body(sample, monkeypatch):
    monkeypatch.setattr(Till, "__module__", "__main__")
    monkeypatch.setattr(sys.modules["__main__"], "Till", Till, raising=False)
    with Replicated(Till, sample.folder / "class-attribute", cluster="shop", members=ALONE, config=CONFIG) as till:
        assert till.call(Till.sell) == sample.contents["class-attribute"]["sold"]
