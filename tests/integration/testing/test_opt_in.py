"""Enabling the sandbox for a project's tests, checked by running pytest."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure

APP = """
import os
import tenure

store = tenure.open(os.environ["TENURE_URL"], shared=True)
remote = tenure.connect("127.0.0.1:1")

@store.every(60, name="count")
def count():
    store.increment("runs")
"""
TESTS = """
import pytest
from app import remote, store

@pytest.mark.parametrize("number", range(3))
def test_without_a_fixture(number):
    with store:
        assert (store.get("real"), remote.increment("visits")) == (None, 1)

@pytest.mark.parametrize("number", range(3))
def test_with_the_fixtures(number, tenure_sandbox, tenure_store):
    tenure_sandbox.advance(120)
    assert tenure_store["runs"] == b"2"
"""
REFUSALS = """
import asyncio
import pytest
from app import store
from tenure.errors import InvalidArgument

async def snapshot():
    await store.aio.snapshot()

async def transaction():
    store.aio.transaction()

async def async_function():
    await store.aio.run(lambda transaction: asyncio.sleep(0))

@pytest.mark.parametrize("call", [snapshot, transaction, async_function])
def test_refused(call):
    with pytest.raises(InvalidArgument):
        asyncio.run(call())

def test_plain_function():
    assert asyncio.run(store.aio.run(lambda transaction: transaction.increment("visits"))) == 1
"""
CHILDREN = """
import multiprocessing, os, subprocess, sys
import pytest
from app import store

def visit():
    assert (store.pop("real", None), store.increment("visits")) == (None, 1)

@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_multiprocessing(method):
    store.increment("visits")
    (child := multiprocessing.get_context(method).Process(target=visit)).start()
    child.join()
    assert child.exitcode == 0

def test_program():
    subprocess.run([sys.executable, "-c", "import test_children; test_children.visit()"], check=True)

def test_member_that_the_test_asks_for_is_real():
    environment = {name: value for name, value in os.environ.items() if name != "TENURE_SANDBOX"}
    member = "import tenure; s = tenure.open('own', redis='127.0.0.1:0'); s['k'] = b'1'; "
    member += "print(s.engine.redis_address); input()"
    with subprocess.Popen([sys.executable, "-uc", member], env=environment, stdin=-1, stdout=-1, text=True) as process:
        command = [sys.executable, "-m", "tenure", "get", "k", "--redis", process.stdout.readline().strip()]
        assert subprocess.check_output(command, env=os.environ | {"TENURE_URL": ""}).strip() == b"1"
"""


@pytest.fixture
def run(tmp_path):
    """Runs pytest in a project that has real data, and checks that the data stays as it is."""
    with tenure.open(tmp_path / "data", config=STABLE) as real:
        real["real"] = b"1"
    (tmp_path / "app.py").write_text(APP)
    (tmp_path / "test_app.py").write_text(TESTS)
    variables = {"TENURE_URL": "data", "PYTHONPATH": str(Path(tenure.__file__).parent.parent)}

    def run_pytest(*arguments, settings="", conftest="import app"):
        (tmp_path / "pytest.ini").write_text(f"[pytest]\n{settings}")
        (tmp_path / "conftest.py").write_text(conftest)
        done = subprocess.run(
            [sys.executable, "-m", "pytest", *arguments],
            cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True, check=False, timeout=2 * HANG_S,
        )  # fmt: skip
        with tenure.open(tmp_path / "data", shared=True, config=STABLE) as real:
            assert (real["real"], real.get("visits")) == (b"1", None)
        return done.stdout + done.stderr

    return run_pytest


pytestmark = pytest.mark.uninstrumented


def test_ini_setting_takes_effect_before_conftest_imports_the_application(run):
    assert "6 passed" in run(settings="tenure_sandbox = true")


def test_connect_makes_the_sandbox_refuse_what_a_connection_refuses(run, tmp_path):
    (tmp_path / "test_refusals.py").write_text(REFUSALS)
    assert "10 passed" in run(settings="tenure_sandbox = connect")


@pytest.mark.long
@pytest.mark.parametrize("table", ["tool.pytest", "tool.pytest.ini_options"])
@pytest.mark.parametrize(
    ("value", "outcome"),
    [("true", "3 failed, 1 passed"), ('"connect"', "4 passed"), ('"conect"', "expected true, false or connect")],
)
def test_pyproject_accepts_a_boolean_or_connect(run, tmp_path, table, value, outcome):
    (tmp_path / "test_refusals.py").write_text(REFUSALS)
    (tmp_path / "pyproject.toml").write_text(f"[{table}]\ntenure_sandbox = {value}")
    assert outcome in run("-c", "pyproject.toml", "test_refusals.py")


@pytest.mark.long
def test_each_xdist_worker_has_its_own_sandbox(run):
    pytest.importorskip("xdist")
    assert "6 passed" in run("--numprocesses=2", conftest="from tenure.testing import sandbox; sandbox(); import app")


@pytest.mark.long
def test_child_processes_get_empty_sandboxes(run, tmp_path):
    (tmp_path / "test_children.py").write_text(CHILDREN)
    assert "5 passed" in run("test_children.py", settings="tenure_sandbox = true")


@pytest.mark.long
def test_missing_or_late_opt_in_gives_a_helpful_error(run):
    assert "add `tenure_sandbox = true`" in run("-k", "with_the_fixtures")
    assert "a real store was opened before" in run(conftest="import app, tenure.testing; tenure.testing.sandbox()")
