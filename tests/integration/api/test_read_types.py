"""Type-checks lease reads and the manual's fenced read with mypy and pyright."""

import pytest
from tests.harness.tree import ROOT
from tests.harness.type_checkers import CHECKERS, expect_only_marked_errors
from tests.integration.docs.documents import parsed

PROGRAM = """
from datetime import timedelta
from typing import assert_type

import tenure
from tenure.engine import NativeEngine

store = tenure.open("data")
engine: NativeEngine = store.engine
{manual}
assert_type(store.engine.state_machine.get(b"greeting"), bytes | None)
assert_type(store.coordinator.lease_read(2.0), int)
assert_type(store.coordinator.lease_read(timeout=timedelta(seconds=2)), int)
assert_type(engine.lease_read(2.0), int)
assert_type(store.coordinator.try_lease_read(), int | None)
assert_type(tenure.get_include(), str)
store.coordinator.lease_read(timout=1)  # wrong
store.coordinator.lease_read("2")  # wrong
engine.lease_read(timout=1)  # wrong
store.coordinator.try_lease_read(1)  # wrong
store.coordinator.try_local_read(timeout=1)  # wrong
"""
# Checking the whole package with mypy is slow.
MODULES = ["__init__.py", "_installation.py", "_open/__init__.py", "store.py", "config.py", "_store/machine.pyi"]
MODULES += ["coordinator/coordinator.py", "engine/__init__.py", "engine/group.py", "engine/native.py"]


@pytest.mark.uninstrumented
@pytest.mark.parametrize("checker", CHECKERS)
def test_type_checkers_flag_exactly_the_invalid_read_calls(tmp_path, checker):
    [fenced_read] = parsed("docs/python-api.md", "Reads and their cost")
    modules = [ROOT / "src/tenure" / name for name in MODULES]
    expect_only_marked_errors(checker, PROGRAM.format(manual=fenced_read.text), tmp_path, modules)
