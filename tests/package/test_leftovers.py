"""A test file that leaves a process running fails, and the process is ended."""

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


def test_a_process_that_is_left_fails_its_file_and_no_other(tmp_path):
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    (tmp_path / "test_a.py").write_text(LEAVES)
    (tmp_path / "test_b.py").write_text("def test_two(): pass\n")
    ran = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.harness.leftovers", str(tmp_path)],
        cwd=tmp_path, env={**os.environ, "PYTHONPATH": str(TESTS.parent)}, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert "test_a.py left processes running" in ran.stdout, ran.stdout + ran.stderr
    assert "2 passed, 1 error" in ran.stdout
    pid = int((tmp_path / "left").read_text())
    wait_until(lambda: not Path(f"/proc/{pid}").exists())
