"""Runs on Debian 12's Python 3.11.2, which lacks later bug fixes but can load modules built for any 3.11."""

from __future__ import annotations

import os
import site
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.compiled_sources import ROOT
from tests.harness.processes import PACKAGES
from tests.harness.skips import lacking
from tests.harness.waiting import HANG_S

DEBIANS = Path("/usr/bin/python3.11")
SUITE = "tests/integration/store/test_calls.py"
WAYS = "not (follower or groups or shared)"  # skip the slowest variants; they run the same Python code

pytestmark = pytest.mark.uninstrumented

PROGRAM = """
import asyncio, sys, tenure
from tenure._process.time_limits import time_limit
from tenure.engine.protocol import State

with tenure.open(sys.argv[1], shared=True) as store:
    store["a"] = b"1"
    assert store.engine.status().state is store.engine.state is State.LEADER

async def clean_up():
    asyncio.current_task().cancel()
    try:
        await asyncio.Event().wait()
    except asyncio.CancelledError:
        try:
            async with time_limit(0):
                await asyncio.Event().wait()
        except TimeoutError:
            return "timed out"

assert asyncio.run(clean_up()) == "timed out"
"""


@pytest.fixture
def run():
    if sys.version_info[:2] != (3, 11):
        pytest.skip("the compiled modules are not those of Python 3.11")
    if not DEBIANS.exists():
        lacking(f"{DEBIANS} is missing: it is Debian 12's")
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    variables = inherited | {"PYTHONPATH": os.pathsep.join([str(PACKAGES), *site.getsitepackages()])}

    def run(*arguments):
        done = subprocess.run(
            [DEBIANS, *arguments], cwd=ROOT, env=variables,
            capture_output=True, text=True, check=False, timeout=10 * HANG_S,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr

    return run


def test_shared_store_and_async_timeout_work_on_oldest_python(run, tmp_path):
    run("-c", PROGRAM, tmp_path / "data")


@pytest.mark.timeout(600)
def test_store_api_suite_passes_on_oldest_python(run, tmp_path):
    run("-m", "pytest", "-q", "-p", "no:cacheprovider", "--basetemp", tmp_path / "suite", "-k", WAYS, SUITE)
