"""What a member must find in the code of a class, or else refuse to open."""

import subprocess
import sys

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S
from tests.integration.cli.processes import environment

from tenure.engine._machines import runner
from tenure.errors import InvalidArgument
from tenure.replicated import Replicated

HALL = """
import itertools, multiprocessing, sys
from tenure.replicated import local

class Ticket:
    pass  # of the ticket

class Hall:
    sold = 0
    # of the hall

    @command
    def book(self):
        Hall.sold += 1
        return Ticket and Hall.sold
"""


@pytest.mark.parametrize(
    "iterator",
    ["(n for n in range(9))", "(n for n in range(9)).__next__", "{'a': (n for n in 'a')}", "itertools.islice('ab', 1)"],
)
def test_iterator_that_cannot_be_pickled_is_refused_unless_it_is_local(deploy, tmp_path, iterator):
    seats = ("# of the hall", f"seats = {iterator}")
    with pytest.raises(
        InvalidArgument, match=r'Hall\.seats holds an iterator that cannot be pickled.*@local\("seats"\)'
    ):
        Replicated(deploy(HALL, seats).Hall, tmp_path, config=STABLE)
    hall = deploy(HALL, seats, ("class Hall", "@local('seats')\nclass Hall")).Hall
    with Replicated(hall, tmp_path, config=STABLE) as member:
        assert member.call(hall.book) == 1


def test_iterator_in_another_class_is_refused(deploy, tmp_path):
    with pytest.raises(InvalidArgument, match=r"Ticket\.ids holds an iterator that cannot be stored outside Hall"):
        Replicated(deploy(HALL, ("pass  # of the ticket", "ids = itertools.count()")).Hall, tmp_path, config=STABLE)


@pytest.mark.parametrize("iterator", ["itertools.count(1)", "iter([1, 2, 3])", "itertools.cycle([1, 2, 3])"])
def test_iterator_that_can_be_pickled_is_stored(deploy, tmp_path, iterator):
    for number in (1, 2, 3):
        changes = (
            ("# of the hall", f"seats, out = {iterator}, sys.__stderr__"),
            ("Ticket and Hall.sold", "next(self.seats)"),
        )
        hall = deploy(HALL, *changes).Hall
        with Replicated(hall, tmp_path, config=STABLE) as member:
            assert member.call(hall.book) == number
            member.engine.take_snapshot()


@pytest.mark.parametrize("hint", ["multiprocessing.Queue[int]", "OnlyForTypeCheckers", "1 / 0"])
def test_annotation_that_cannot_be_evaluated_hides_no_class_attribute(deploy, tmp_path, hint):
    for number in (1, 2):
        hall = deploy(HALL, ("# of the hall", f"spare: {hint}\n    def export(self, into: {hint}): pass")).Hall
        with Replicated(hall, tmp_path, config=STABLE) as member:
            assert member.call(hall.book) == number


def test_failed_inspection_refuses_the_class_and_frees_the_directory(deploy, tmp_path, monkeypatch):
    hall = deploy(HALL).Hall
    with monkeypatch.context() as patch:
        patch.setattr(runner, "ReachableCode", lambda *_: 1 / 0)
        with pytest.raises(InvalidArgument, match=r"cannot inspect the code of Hall.*ZeroDivisionError"):
            Replicated(hall, tmp_path, config=STABLE)
    with Replicated(hall, tmp_path, config=STABLE) as member:
        assert member.call(hall.book) == 1


FINGERPRINTS = """
from tenure.engine._machines.fingerprint import ReachableCode
import shop

found = ReachableCode(shop.Shop())
shop.Shop().total(None)
assert ReachableCode(shop.Shop()).fingerprint == found.fingerprint, "using the imports has changed the fingerprint"
print(found.fingerprint, *sorted(cls.__name__ for cls in found.classes))
"""
SHOPS = {
    "lazy from": ("lazy from rules.tax import Tax", "", "Tax().rate()"),
    "lazy import of a submodule": ("lazy import rules.tax", "", "rules.tax.Tax().rate()"),
    "lazy import from a package": ("lazy from rules import tax", "", "tax.Tax().rate()"),
    "missing and failing imports": (
        "lazy import absent, exits\nlazy from rules.tax import Tax",
        "",
        "Tax or absent or exits",
    ),
    "beside a missing name": ("import rules.tax", ": dict[Missing, rules.tax.Tax]", "0"),
    "lazy and quoted": ("lazy from rules.tax import Tax", ": 'Tax'", "0"),
    "recursive alias": ("from rules.tax import Tax\ntype Taxes[T] = Tax | list[Taxes[T]]", ": Taxes[int]", "0"),
    "alias with a missing name": ("from rules.tax import Tax\ntype Taxes = Missing | Tax", ": Taxes", "0"),
}


@pytest.mark.parametrize("form", SHOPS)
def test_code_behind_lazy_imports_and_deferred_annotations_is_found(tmp_path, form):
    imports, hint, result = SHOPS[form]
    (tmp_path / "rules").mkdir()
    (tmp_path / "rules/__init__.py").touch()
    (tmp_path / "exits.py").write_text("raise SystemExit('no display')")
    (tmp_path / "shop.py").write_text(f"{imports}\nclass Shop:\n    def total(self, order{hint}): return {result}")

    def inspect(rate, *options):
        (tmp_path / "rules/tax.py").write_text(f"class Tax:\n    def rate(self): return {rate}")
        command = [sys.executable, "-B", *options, "-c", FINGERPRINTS]
        return subprocess.check_output(command, cwd=tmp_path, env=environment(), text=True, timeout=HANG_S).split()

    first, changed = inspect(19), inspect(7)
    assert first[1:] == changed[1:] == ["Shop", "Tax"]
    assert changed != first == inspect(19, "-X", "lazy_imports=all")


DICE = """
from numpy.random import default_rng

class Dice:
    @command
    def roll(self, seed):
        return int(default_rng(seed).integers(1, 7))
"""


def test_class_that_names_a_function_compiled_by_cython_opens(deploy, tmp_path):
    cls = deploy(DICE).Dice
    with Replicated(cls, tmp_path) as dice:
        assert dice.call(cls.roll, 1) == cls().roll(1)
