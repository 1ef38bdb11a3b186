"""Compatibility with the formats introduced in release fb06f1ce, as written by that release and later ones.

Each sample has the log's sync high-water mark, a directory salvaged by `tenure recover`, calls with result checksums,
local attributes, and pydantic and attrs objects. The writers were killed. The pickles refer to classes in `__main__`.
"""

import contextlib
import shutil
import sys

import pytest
from tests.faults import damage
from tests.faults.samples import CONFIG, Sample
from tests.harness.ports import free_addresses

import tenure
from tenure.errors import CorruptLog, StateDiverged
from tenure.replicated import Replicated, command, local

ALONE = {"members": {1: "127.0.0.1:0"}, "config": CONFIG}


class Counter:
    step = 1

    def __init__(self):
        self.n = 0

    @command
    def add(self, n):
        self.n += self.step * n
        return self.n

    @command(raises=ValueError)
    def half(self):
        if self.n % 2:
            raise ValueError("odd")
        return f"{self.n // 2} and {self.n / 2}"


class Doubling(Counter):
    step = 2


@pytest.fixture(params=["fb06f1ce", "ad8c931b", "0cf2017e", "fb6e8398", "f6e28089", "589506bf", "5edf34fc", "c1dcb18f"])
def sample(request, tmp_path):
    return Sample(request.param, tmp_path)


def texts(store):
    return {key.decode(): value.decode() for key, value in store.items()}


def codes(member):
    return [one.code for one in member.engine.status().notices if one.code in ("answers_differ", "snapshot_failed")]


def test_every_entry_of_the_sample_has_a_test(sample):
    tested = {"marked", "salvaged", "answers", "libraries"}
    assert {path.name for path in sample.folder.iterdir()} == {*tested, "CONTENTS.json"}


def test_recorded_cluster_starts_and_detects_damage_to_synced_log(sample):
    folder, arguments = sample.folder / "marked", {"cluster": "shop", "members": free_addresses([1, 2, 3])}
    damaged = shutil.copytree(folder / "2", folder / "damaged")
    damage.flip_in(damaged, b"value-29")
    with pytest.raises(CorruptLog, match="had been synced"):
        tenure.open(damaged, member_id=2, config=CONFIG, **arguments)
    with contextlib.ExitStack() as stack:
        stores = [
            stack.enter_context(tenure.open(folder / str(id), member_id=id, config=CONFIG, **arguments))
            for id in (1, 2, 3)
        ]
        assert [texts(store) for store in stores] == sample.contents["marked"]["keys"]


def test_reads_recorded_salvaged_directory(sample):
    cluster = sample.contents["noted"]["salvaged"]["cluster"]
    with tenure.open(sample.folder / "salvaged", cluster=cluster, **ALONE) as store:
        assert texts(store) == sample.contents["salvaged"]["keys"]


def test_unchanged_code_matches_recorded_result_checksums(sample):
    meant = sample.contents["answers"]
    with Replicated(Counter, sample.folder / "answers", cluster="shop", **ALONE) as counter:
        assert (counter.read(lambda one: one.n), counter.call(Counter.add, 1)) == (meant["n"], meant["next"])
        assert codes(counter) == meant["with the same code"] == []


def test_changed_code_fails_recorded_result_checksums(sample):
    folder = sample.folder / "answers"
    with Replicated(Doubling, folder, cluster="shop", **ALONE) as counter, pytest.raises(StateDiverged):
        counter.read(lambda one: one.n)
    with Replicated(Doubling, folder, cluster="shop", accept_replay_up_to=100, **ALONE) as counter:
        assert counter.read(lambda one: one.n) > sample.contents["answers"]["n"]
        assert codes(counter) == sample.contents["answers"]["with other code"] == ["answers_differ"]


def test_reads_recorded_pydantic_and_attrs_objects_and_local_attributes(sample, monkeypatch):
    """`vip`, `wishes` and `nights` were added after the recording, and `GREETING` has changed."""
    attrs, pydantic, containers = map(pytest.importorskip, ("attrs", "pydantic", "sortedcontainers"))
    guest_class = pydantic.create_model("Guest", vip=(bool, False), name=(str, ...), wishes=(list[str], []))
    fields = {"nights": attrs.field(default=1), "guest": attrs.field(), "room": attrs.field()}
    stay_class = attrs.make_class("Stay", fields, slots=True, kw_only=True)

    @local("listeners", "GREETING")
    class Hotel:
        listeners, GREETING, served = [], "later", 0

        def __init__(self):
            self.stays, self.rooms = [], containers.SortedList()

        @command
        def book(self, stay):
            self.stays.append(stay)
            self.rooms.add(stay.room)
            Hotel.served += 1
            return len(self.stays)

    for cls in (guest_class, stay_class, Hotel):
        cls.__module__, cls.__qualname__ = "__main__", cls.__name__
        monkeypatch.setattr(sys.modules["__main__"], cls.__name__, cls, raising=False)
    meant = sample.contents["libraries"]
    with Replicated(Hotel, sample.folder / "libraries", cluster="shop", **ALONE) as hotel:
        found = hotel.read(lambda one: (repr(one.stays), list(one.rooms), one.served, [one.listeners, one.GREETING]))
        assert found == (meant["stays"], meant["rooms"], meant["served"], meant["local"])
        stay = stay_class(guest=guest_class(name="third", vip=True), room=1)
        assert hotel.call(Hotel.book, stay) == meant["books more"]
        hotel.engine.take_snapshot()
        assert codes(hotel) == []
