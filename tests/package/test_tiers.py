"""Every test is in one tier, and the quick tier does not depend on time."""

import ast
import os
import re
import subprocess
import sys

import pytest
from tests.harness.tiers import QUICK, SLOW_IN_GATE
from tests.harness.tree import ROOT

CONFTEST = """
from tests.harness import costs, speed, tiers

costs.MAX_COST_S = 0.1

def pytest_addoption(parser):
    costs.add_option(parser)
    speed.add_option(parser)
    tiers.add_option(parser)

def pytest_configure(config):
    config.pluginmanager.register(costs)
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
def test_endless(): pass

@pytest.mark.long
def test_costly(): pass

@pytest.mark.long(keep=1)
@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.release), 1, 2])
def test_search(seed): pass
"""
COSTLY = """
import subprocess, sys
import pytest

BURN = "import time\\nwhile time.process_time() < 0.2: pass\\nprint(flush=True)\\ninput()"

def burn():
    process = subprocess.Popen([sys.executable, "-c", BURN], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    process.stdout.readline()
    return process

@pytest.fixture(scope="module")
def server():
    running = [burn()]
    yield running
    for process in running: process.communicate(b"\\n")

def test_with_a_costly_fixture(server): pass
def test_with_an_ended_child(): burn().communicate(b"\\n")
def test_with_a_running_child(server): server.append(burn())

@pytest.mark.long
def test_marked(): burn().communicate(b"\\n")
"""
TIMED = {"sleep", "pump_for", "took_less", "fast_enough"}
LATER = re.compile(r"pytest\.mark\.(speed|figures|release|(long|system)(?!\(keep))")


@pytest.fixture
def project(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n system\n long\n release\n speed\n figures\n")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    for folder, text in (("unit", UNIT), ("integration", INTEGRATION), ("tools", "def test_tool(): pass")):
        (tmp_path / "tests" / folder).mkdir(parents=True)
        (tmp_path / "tests" / folder / f"test_{folder}.py").write_text(text)
    return tmp_path


def output_of(project, *options):
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", *options]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}
    return subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False).stdout


def run(project, *options):
    """The outcome of each test that ran."""
    output = output_of(project, "-rA", *options)
    return {name: outcome for outcome, name in re.findall(r"^(PASSED|FAILED) \S+::test_(\S+)", output, re.MULTILINE)}


@pytest.mark.parametrize(
    ("tier", "tests"),
    [
        ("quick", ("plain", "some[0]", "some[2]")),
        ("system", ("some[1]", "slow", "whole", "search[1]")),
        ("long", ("costly", "search[2]", "tool")),
        ("release", ("endless", "search[0]")),
    ],
)
def test_each_test_is_in_one_tier(project, tier, tests):
    assert run(project, "--tier", tier) == dict.fromkeys(tests, "PASSED")


def test_speed_option_runs_only_tests_with_bounds_and_enforces_them(project):
    assert run(project, "--speed") == {"slow": "FAILED", "measured": "PASSED"}


@pytest.mark.long
def test_costs_name_unmarked_tests_whose_processes_are_costly_but_fail_none(project):
    (project / "tests" / "integration" / "test_integration.py").write_text(COSTLY)
    output = output_of(project, "--costs", "-p", "xdist.plugin", "-n", "1", "tests/integration")
    assert sorted(re.findall(r" s  \S+::test_(\w+)", output)) == ["with_a_running_child", "with_an_ended_child"]
    assert float(re.search(r"(\S+) s  tests/integration$", output, re.MULTILINE)[1]) >= 0.7
    assert "4 passed" in output


def test_every_slow_test_that_the_gate_names_exists():
    names = ((path, name) for path, names in SLOW_IN_GATE.items() for name in names)
    assert [name for path, name in names if f"\ndef {name}(" not in (ROOT / path).read_text()] == []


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
