"""After each test file, leaked processes are killed and reported as errors, and leaked stores are closed."""

import os
import subprocess
import sys
from pathlib import Path

from tests.harness.waiting import wait_until

TESTS = Path(__file__).parents[1]

LEAVES = """
import pathlib, subprocess, sys
def test_one():
    child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(3600)"])
    pathlib.Path("left").write_text(str(child.pid))
"""
LEAVES_A_STORE = """
import tenure
stores = []
def test_one():
    stores.append(tenure.open("data", shared=True))
    tenure.open("other", shared=True)
"""
FINDS_IT_CLOSED = """
import pytest, tenure, test_a
def test_two():
    with pytest.raises(tenure.errors.Closed):
        test_a.stores[0].get("key")
    tenure.open("other").close()
"""


def run_files(folder, first, second):
    (folder / "pytest.ini").write_text("[pytest]\n")
    (folder / "test_a.py").write_text(first)
    (folder / "test_b.py").write_text(second)
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.harness.leftovers", str(folder)],
        cwd=folder, env={**os.environ, "PYTHONPATH": str(TESTS.parent)}, capture_output=True, text=True, check=False,
    )  # fmt: skip


def test_leaked_store_is_closed_before_the_next_file(tmp_path):
    ran = run_files(tmp_path, LEAVES_A_STORE, FINDS_IT_CLOSED)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def test_leaked_process_fails_only_its_own_test_file(tmp_path):
    ran = run_files(tmp_path, LEAVES, "def test_two(): pass\n")
    assert "test_a.py left processes running" in ran.stdout, ran.stdout + ran.stderr
    assert "2 passed, 1 error" in ran.stdout
    pid = int((tmp_path / "left").read_text())
    wait_until(lambda: not Path(f"/proc/{pid}").exists())
