"""Tests which code changes affect a state machine's fingerprint."""

import os
import subprocess
import sys
import types

import pytest

from tenure import machine
from tenure.engine._machines.fingerprint import ReachableCode
from tenure.replicated._local import local_names

RULES = """
FEE = 3
def fee(): return FEE
def late(): return 1
def unused(): return 2
"""
PROGRAM = """
from __future__ import annotations
import dataclasses, enum, functools, logging, os, threading, time
import shop_rules

LIMIT, PRICES, KINDS = 500, {"hat": [30]}, frozenset({"a", "b", "c"})
STARTED, seen, calls = (time.time(), os.getpid()), [object()], os.getpid()
member = os.getpid()
log = logging.getLogger(str(os.getpid()))

class Proxy:
    def __getattribute__(self, name): raise SystemExit("the walk ran the user's code")
lazy = Proxy()

class Size(enum.Enum):
    SMALL = "s"

@dataclasses.dataclass
class Order:
    n: int = 7
    def total(self): return self.n * 11

exec(f"def salted(self): return {hash('salt')}")  # as attrs does for a frozen class
Order.__hash__ = salted

@functools.cache
def rounded(n): return n // 13

def checked(function):
    def wrapper(self): return function(self) + 17
    return wrapper

def on_hat(): return 19
handlers = {"hat": on_hat}

class Base:
    @property
    def tax(self): return 23

class Shop(Base):
    DISCOUNT = 29
    lock = threading.Lock()
    def __init__(self): self.started = STARTED
    def sell(self, orders: list[Order], extra=31):
        global calls
        from shop_rules import late
        calls += 1
        log.info(seen, lazy)
        return LIMIT, PRICES, KINDS, Size, shop_rules.fee(), rounded(1), handlers, late(), [x in {"u", "v"} for x in ()]
    @checked
    def wrapped(self): return 37
    def buyer_of(self, order): return order.member

def unrelated(): return 41
"""


def fingerprint_of(monkeypatch, old="", new=""):
    assert old in RULES + PROGRAM
    for name, source in (("shop_rules", RULES), ("shop_program", PROGRAM)):
        monkeypatch.setitem(sys.modules, name, module := types.ModuleType(name))
        exec(source.replace(old, new), vars(module))
    return ReachableCode(module.Shop()).fingerprint


@pytest.mark.parametrize(
    "old",
    ["= 3", "return 1\n", "500", "[30]", '"c"', '"s"', "= 7", "11", "13", "17", "19", "23", "29", "31", "37", '"v"'],
)
def test_fingerprint_changes_if_reachable_code_or_constants_change(monkeypatch, old):
    new = old.replace('"', '"x', 1) if '"' in old else old.replace("1", "9").replace("3", "8").replace("7", "6")
    assert fingerprint_of(monkeypatch, old, new if new != old else old + "0") != fingerprint_of(monkeypatch)


@pytest.mark.parametrize(("old", "new"), [("41", "42"), ("return 2\n", "return 3\n"), ("class Base", "\n\nclass Base")])
def test_fingerprint_ignores_unreachable_code_and_line_numbers(monkeypatch, old, new):
    assert fingerprint_of(monkeypatch, old, new) == fingerprint_of(monkeypatch)


def test_fingerprint_includes_functions_in_instance_attributes():
    class Machine:
        def __init__(self, rule):
            self.rule = rule

    assert ReachableCode(Machine(lambda: 1)).fingerprint != ReachableCode(Machine(lambda: 2)).fingerprint


@pytest.mark.system
def test_fingerprint_is_independent_of_hash_seed_path_and_entry_point(tmp_path):
    show = "from tenure.engine._machines.fingerprint import ReachableCode; print(ReachableCode(Shop()).fingerprint)"
    printed = set()
    for seed, start in enumerate((["program.py"], ["-c", "import program"], ["-m", "program"])):
        (folder := tmp_path / str(seed)).mkdir()
        (folder / "shop_rules.py").write_text(RULES)
        (folder / "program.py").write_text(PROGRAM + show)
        environment = os.environ | {"PYTHONHASHSEED": str(seed)}
        printed.add(subprocess.check_output([sys.executable, *start], cwd=folder, env=environment))
    assert len(printed) == 1


SUBCLASS = """
from tenure.machine import {base}

class Shop({base}):
    def __init__(self): self.sold = 0
    def apply(self, batch): return [None] * len(batch)
"""
REPLICATED_CLASS = """
from tenure.errors import Refused
from tenure.replicated import command, local

class SoldOut(Refused): pass

@local("listeners")
class Shop:
    listeners = ()
    @command(raises=KeyError)
    def sell(self): raise SoldOut("nothing is left")
"""
# A method call counts as a use of the imported function with the same name.
NAMES_A_FUNCTION = """
from {module} import {name}

class Shop:
    def sell(self): self.{name}()
"""
PROGRAMS = {
    **{name: SUBCLASS.format(base=name) for name in machine.__all__ if isinstance(getattr(machine, name), type)},
    "replicated": REPLICATED_CLASS,
    **{name: NAMES_A_FUNCTION.format(module="tenure.replicated", name=name) for name in ("command", "local")},
}
# Computed with release c1dcb18f. The values cover code from `typing` and `dataclasses`, which any Python update may
# change. To move to another version of Python, compute them again with that release, and never with the current code.
RECORDED_ON = (3, 15, 1)
RECORDED = {
    "CheckedMachine": 0x2711092879D948E8,
    "Command": 0x7D878D858A31CA88,
    "HashedMachine": 0x4B8D0F584BA5F513,
    "SnapshotMachine": 0xED114EA44827C0B8,
    "StateMachine": 0xC37683E48C1A185F,
    "replicated": 0xB832DBC208765CCC,
    "command": 0xE880C2EA6315A45D,
    "local": 0x3E77B521F564820E,
}


@pytest.mark.skipif(sys.version_info[:3] != RECORDED_ON, reason="the fingerprints were recorded on another Python")
@pytest.mark.parametrize("name", PROGRAMS)
def test_fingerprints_of_user_classes_are_stable_across_releases(monkeypatch, name):
    monkeypatch.setitem(sys.modules, "shop_program", module := types.ModuleType("shop_program"))
    exec(PROGRAMS[name], vars(module))
    assert ReachableCode(module.Shop(), lambda cls: local_names(cls, module.Shop)).fingerprint == RECORDED[name]


@pytest.mark.parametrize("function", ["tenure.connect", "tenure.feed_of", "tenure.replicated.workload"])
def test_editing_a_tenure_function_does_not_change_the_fingerprint(monkeypatch, function):
    source, _, name = function.rpartition(".")
    monkeypatch.setitem(sys.modules, "shop_program", module := types.ModuleType("shop_program"))
    exec(NAMES_A_FUNCTION.format(module=source, name=name), vars(module))
    before, code = ReachableCode(module.Shop()).fingerprint, getattr(module, name).__code__
    monkeypatch.setattr(getattr(module, name), "__code__", code.replace(co_consts=(*code.co_consts, "edited")))
    assert ReachableCode(module.Shop()).fingerprint == before
