"""Every test is in one tier, and the quick tier does not depend on time."""

import ast
import os
import re
import subprocess
import sys

import pytest
from tests.harness.tiers import QUICK
from tests.harness.tree import ROOT

CONFTEST = """
from tests.harness import speed, tiers

def pytest_addoption(parser):
    speed.add_option(parser)
    tiers.add_option(parser)

def pytest_configure(config):
    config.pluginmanager.register(speed)
    config.pluginmanager.register(tiers)
"""
UNIT = """
import pytest
from tests.harness.speed import took_less

def test_plain(): pass

@pytest.mark.system(keep=2)
@pytest.mark.parametrize("number", range(3))
def test_some(number): pass

@pytest.mark.speed
def test_slow(): took_less(2, 1)

@pytest.mark.figures
def test_measured(): took_less(1, 2)
"""
INTEGRATION = """
import pytest

def test_whole(): pass

@pytest.mark.release
def test_long(): pass
"""
TIMED = {"sleep", "pump_for", "took_less", "fast_enough"}
LATER = re.compile(r"pytest\.mark\.(speed|figures|release|system(?!\(keep))")


@pytest.fixture
def project(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n    system\n    release\n    speed\n    figures\n")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    for folder, text in (("unit", UNIT), ("integration", INTEGRATION)):
        (tmp_path / "tests" / folder).mkdir(parents=True)
        (tmp_path / "tests" / folder / f"test_{folder}.py").write_text(text)
    return tmp_path


def run(project, *options):
    """The outcome of each test that ran."""
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-rA", *options]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    output = subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False).stdout
    return {name: outcome for outcome, name in re.findall(r"^(PASSED|FAILED) \S+::test_(\S+)", output, re.MULTILINE)}


def test_each_test_is_in_one_tier(project):
    assert run(project, "--tier", "quick") == dict.fromkeys(("plain", "some[0]", "some[2]"), "PASSED")
    assert run(project, "--tier", "system") == dict.fromkeys(("some[1]", "slow", "whole"), "PASSED")
    assert run(project, "--tier", "release") == {"long": "PASSED"}
    assert run(project, "--speed") == {"slow": "FAILED", "measured": "PASSED"}


def test_the_quick_tier_imports_no_other_folder(project):
    (project / "tests" / "integration" / "test_integration.py").write_text("import absent")
    assert "plain" in run(project, "--tier", "quick")


def test_timing_assertion_without_speed_marker_fails(project):
    (project / "tests" / "unit" / "test_unit.py").write_text(UNIT.replace("@pytest.mark.speed", ""))
    assert run(project, "--tier", "quick")["slow"] == "FAILED"


def timed_tests(text):
    """Return the tests that sleep or assert on timing, directly or through helpers and fixtures."""
    functions = [node for node in ast.parse(text).body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
    names = {
        one.name: {getattr(node, "id", None) or getattr(node, "attr", None) for node in ast.walk(one)}
        | {argument.arg for argument in ast.walk(one) if isinstance(argument, ast.arg)}
        for one in functions
    }
    timed = set(TIMED)
    while more := {name for name, used in names.items() if used & timed} - timed:
        timed |= more
    return [one for one in functions if one.name in timed and one.name.startswith("test_")]


def test_no_quick_test_sleeps_or_asserts_on_timing():
    offenders = [
        f"{path.relative_to(ROOT)}::{test.name}"
        for folder in QUICK
        for path in (ROOT / folder).rglob("test_*.py")
        for test in timed_tests(path.read_text())
        if not any(LATER.match(ast.unparse(mark)) for mark in test.decorator_list)
    ]
    assert offenders == []
    assert [test.name for test in timed_tests("def wait(): time.sleep(1)\ndef test_it(wait): pass")] == ["test_it"]
