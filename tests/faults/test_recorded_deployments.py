"""Compatibility with the formats introduced in release 103f9ecf.

The sample has the data that lets a replicated class change between deployments: field names, class attributes, declared
exceptions, shutdown snapshots and code fingerprints. It also has a recovered group and directories created by
`restore --empty`. The writers were killed. The pickles refer to classes in `__main__`.
"""

import collections
import contextlib
import dataclasses
import pickle
import shutil
import sys
import time

import pytest
from tests.faults.record_caches import run_tenure
from tests.faults.samples import CONFIG, Sample, client, told
from tests.harness.ports import free_addresses
from tests.harness.served_groups import ServedGroups
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.engine._directory import replaced_file
from tenure.errors import CommandFailed, StateDiverged
from tenure.replicated import Replicated, command

ALONE = {"members": {1: "127.0.0.1:0"}, "config": CONFIG}


def listed():
    return dataclasses.field(default_factory=list)


# Later versions of the sample's classes. `gift`, `notes` and `tags` are new.
Order = dataclasses.make_dataclass(
    "Order", [("gift", bool, False), "n", "article"], frozen=True, slots=True, kw_only=True
)
Line = dataclasses.make_dataclass("Line", [("notes", list, listed()), "order", "cents"], slots=True, kw_only=True)
Customer = dataclasses.make_dataclass(
    "Customer", ["name", ("tags", set, dataclasses.field(default_factory=set)), ("orders", list, listed())]
)


class Declined(Exception):
    def __init__(self, who, cents):
        super().__init__(f"{who} cannot pay {cents}")
        self.who, self.cents = who, cents


def new_shop():
    """Return new classes for each test, because commands modify class attributes."""

    class Numbered:
        next_number = 5000

    class Shop(Numbered):
        CURRENCY, opening_offer = "CHF", "a free hat"
        lines, sold = [], collections.Counter()

        def __init__(self):
            self.customers, self.problems = {}, []

        @command
        def sell(self, name, order):
            Numbered.next_number += 1
            line = Line(order=order, cents=990 * order.n)
            self.lines.append(line)
            self.sold[order.article] += order.n
            self.customers.setdefault(name, Customer(name)).orders.append(line)
            return Numbered.next_number

        @command
        def decline(self, name, cents):
            self.problems.append(Declined(name, cents))

        @command
        def end_offer(self, reason):
            Shop.ended_by = reason
            del Shop.opening_offer

    return Numbered, Shop


def new_points():
    class First:
        visits, rate = 0, 1

        def __init__(self):
            self.points, self.notes = {}, []

        @command
        def earn(self, name, n):
            First.visits += 1
            self.points[name] = self.points.get(name, 0) + n * self.rate
            return self.points[name]

        @command
        def note(self, value):
            self.notes.append(value)

    class Third(First):
        rate = 1000  # replaying old commands would change the totals

    return First, Third


class Till:
    """Declares different exceptions from those recorded with the stored calls."""

    def __init__(self):
        self.tries, self.cents = [], {"Ada": 100}

    @command
    def pay(self, name, cents):
        self.tries.append(name)
        if cents > self.cents[name]:
            raise Declined(name, cents)
        self.cents[name] -= cents
        return self.cents[name]

    @command(raises=Exception)
    def refund(self, name, cents):
        self.tries.append(f"refund {name}")
        self.cents[name] += cents

    @command
    def share(self, n):
        self.tries.append(f"share {n}")
        return self.cents["Ada"] // n


# The sample has the fingerprint of this class, so its code must stay as it is.
LEDGER = """
import os, signal
from tenure.replicated import command

class Ledger:
    def __init__(self):
        self.lines = []
    @command
    def add(self, text):
        if os.environ.get("SAMPLE_KILLS") == text: os.kill(os.getpid(), signal.SIGKILL)
        self.lines.append(text)
        if text in os.environ.get("SAMPLE_FAILS", "").split(): raise KeyError(text)
"""


@pytest.fixture
def in_main(monkeypatch):
    def move(*classes):
        for cls in classes:
            monkeypatch.setattr(cls, "__module__", "__main__")
            cls.__qualname__ = cls.__name__
            monkeypatch.setattr(sys.modules["__main__"], cls.__name__, cls, raising=False)
        return classes[-1]

    move(Order, Line, Customer, Declined)
    return move


@pytest.fixture
def sample(tmp_path):
    return Sample("103f9ecf", tmp_path)


def texts(member, names):
    return member.read(lambda one: {name: repr(getattr(one, name, None)) for name in names})


def test_every_entry_of_the_sample_has_a_test(sample):
    tested = {"fields-and-class", "backup-of-class", "declared", "closed", "closed-and-undone", "behind-a-failure"}
    tested |= {"behind-a-snapshot", "marked", "skipped", "recovered", "empty"}
    assert {path.name for path in sample.folder.iterdir()} == {*tested, "CONTENTS.json"}


@pytest.mark.parametrize("name", ["fields-and-class", "backup-of-class"])
def test_reads_recorded_field_names_and_class_attributes(sample, in_main, name):
    path, meant = sample.folder / name, sample.contents[name]
    if path.is_file():
        run_tenure("restore", path, path := path.with_name("restored"), "--cluster", "shop")
    names = [name for name, value in meant.items() if isinstance(value, str)]
    cls = in_main(*new_shop())
    with Replicated(cls, path, cluster="shop", **ALONE) as shop:
        assert texts(shop, names) == {name: meant[name] for name in names}
        assert shop.read(lambda one: [vars(error) for error in one.problems]) == meant["exceptions"]
        assert shop.read(lambda one: one.customers["Ada"].orders[0] is one.lines[0])
        assert shop.call(cls.sell, "Ada", Order(article="hat", n=1, gift=True)) == meant["sells more"]


def test_retried_calls_return_recorded_exceptions(sample, in_main):
    meant = sample.contents["declared"]
    with Replicated(in_main(Till), sample.folder / "declared", cluster="shop", **ALONE) as till:
        for name, request in sample.contents["noted"]["declared"]["requests"].items():
            classes, message, _ = pickle.loads(till.engine.propose(bytes.fromhex(request)).value[1:])
            expected = meant["answers to repeated calls"][name][:2]
            if name == "any exception in the log":  # the replay raises it anew, in this Python's words
                with pytest.raises(ZeroDivisionError) as raised:
                    Till().share(0)
                expected[1] = str(raised.value)
            assert [".".join(classes[0]), message] == expected
        assert texts(till, ("cents", "tries")) == {name: meant[name] for name in ("cents", "tries")}
        with pytest.raises(CommandFailed):
            till.call(Till.pay, "nobody", 1)


@pytest.mark.parametrize("name", ["closed", "closed-and-undone"])
def test_loads_recorded_shutdown_snapshots_without_replay(sample, in_main, name):
    meant, cls = sample.contents[name], in_main(*new_points())
    with Replicated(cls, sample.folder / name, cluster="shop", **ALONE) as member:
        assert texts(member, ("notes", "points", "visits")) == {
            name: str(meant[name]) for name in ("notes", "points", "visits")
        }
        assert member.call(cls.earn, "Ada", 1) == meant["earns more"]


@pytest.fixture
def lines_of(sample, monkeypatch):
    """A function that opens a copy of a directory and returns its ledger's lines, or "StateDiverged"."""
    names = {"__name__": "__main__"}
    exec(compile(LEDGER, "ledger.py", "exec", dont_inherit=True), names)

    class Changed(names["Ledger"]):
        @command
        def other(self):
            pass

    def read(name, *, is_changed=False, failing="", **settings):
        monkeypatch.setenv("SAMPLE_FAILS", failing)
        copy = shutil.copytree(sample.folder / name, sample.folder / f"copy-{time.monotonic_ns()}")
        cls, config = Changed if is_changed else names["Ledger"], dataclasses.replace(CONFIG, **settings)
        try:
            with contextlib.closing(Replicated(cls, copy, cluster="shop", **ALONE | {"config": config})) as ledger:
                return ledger.read(lambda one: [line for line in one.lines if line.strip()])
        except StateDiverged:
            return "StateDiverged"

    return read


@pytest.mark.parametrize("name", ["behind-a-failure", "behind-a-snapshot"])
def test_skipping_a_failed_command_depends_on_recorded_fingerprint(sample, lines_of, name):
    meant = sample.contents[name]
    assert lines_of(name, is_changed=True, failing="bad") == meant["with other code"]
    assert lines_of(name, is_changed=True, failing="bad", skip_failing_up_to=1000) == meant["with skip_failing_up_to"]
    is_same_python = list(sys.version_info[:2]) == sample.contents["noted"][name]["python"]
    assert lines_of(name, failing="bad") == meant["with the same code" if is_same_python else "with other code"]


def test_reads_recorded_progress_markers_and_skipped_commands(sample, lines_of):
    assert lines_of("marked", failing="last") == sample.contents["marked"]["if the last command raises"]
    assert lines_of("marked") == sample.contents["marked"]["afterwards"]
    assert lines_of("skipped") == lines_of("skipped", is_changed=True) == sample.contents["skipped"]["lines"]


def test_reads_recorded_recovered_group(sample):
    meant, place = sample.contents["recovered"], sample.folder / "recovered"
    shop = ServedGroups(place, (1, 1), config=CONFIG)
    shop.arguments[2] += ["--cluster", sample.contents["noted"]["recovered"]["cluster"]]
    assert replaced_file.read(place / "1") == replaced_file.read(place / "2") != frozenset()
    with shop, shop.connect() as store:
        assert [shop.status(id)["layout"]["identity"] for id in (1, 2)] == meant["identities"]
        assert {key.decode(): value.decode() for key, value in store.items()} == meant["keys"]


def test_recorded_empty_restore_directories_form_a_group(sample):
    """The quorum depends on member 3, which has never started."""
    meant, members = sample.contents["empty"], free_addresses([1, 2, 3])
    with contextlib.ExitStack() as stack:
        arguments = {"cluster": "shop", "members": members, "redis": "127.0.0.1:0", "config": CONFIG}
        stores = [tenure.open(sample.folder / "empty" / str(id), member_id=id, **arguments) for id in (1, 3)]
        third = [stack.enter_context(store) for store in stores][1]
        with third.lock("checkout", timeout=HANG_S) as lock, client(third.engine) as keys:
            assert lock.token > 10**6
            cart = wait_until(lambda: keys.hgetall("cart"), ignoring=(Exception,))
            assert told(cart) == meant["cart"]
            hat_s, scarf_s = keys.execute_command("HTTL", "cart", "FIELDS", 2, "hat", "scarf")
            assert (time.time() + hat_s, scarf_s) == (pytest.approx(meant["ends"]["0"]["about"], abs=3600), -1)


def test_recorded_empty_restore_enables_all_features_on_first_start(sample):
    directory = sample.folder / "empty" / "alone"
    with tenure.open(directory, cluster="alone", redis="127.0.0.1:0", **ALONE) as store, client(store.engine) as keys:
        token = store.lock("checkout").acquire().token
        assert (len(store), token > 5000, store.lock("checkout").revoke(token)) == (0, True, True)
        keys.hset("cart", "hat", 1)
        assert keys.execute_command("HEXPIRE", "cart", 60, "FIELDS", 1, "hat") == [1]
