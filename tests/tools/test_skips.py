"""Skips are summarized by reason. With `STRICT_TESTS=1`, a missing program is a failure."""

import os
import subprocess
import sys

import pytest
from tests.harness.tree import ROOT
from tests.release_check.results import result_of

TESTS = """
import pytest
from tests.harness.skips import installed

@pytest.fixture
def server(): installed("redis-server")

@pytest.mark.parametrize("number", range(2))
def test_one(server, number): pass

def test_other(server): pass

@pytest.mark.skip(reason="browser: none was found")
def test_marked(): pass
"""
NO_SERVER = "redis-server is not installed: apt install redis-server"


def run(folder, *options, strict=""):
    (folder / "pytest.ini").write_text("[pytest]\n")
    (folder / "test_some.py").write_text(TESTS)
    (folder / "test_whole.py").write_text(
        "import pytest; pytest.importorskip('absent', reason='browser: none was found')"
    )
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "tests.harness.skips", "-ra"]
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PATH": str(folder), "CI": "true", "STRICT_TESTS": strict}
    how = {"capture_output": True, "text": True}
    return subprocess.run([*command, *options], cwd=folder, env=environment, check=False, **how).stdout


@pytest.mark.parametrize("options", [(), ("-p", "xdist.plugin", "-n", "2")], ids=["alone", "workers"])
def test_skips_are_summarized_by_reason_for_the_release_check(tmp_path, options):
    printed = run(tmp_path, *options)
    lines = [line for line in printed.splitlines() if line.startswith("SKIPPED")]
    assert lines == [f"SKIPPED [3] {NO_SERVER}", "SKIPPED [2] browser: none was found"]
    assert result_of("tree", 0, 1, printed).notes == [f"3 skipped: {NO_SERVER}", "2 skipped: browser: none was found"]


def test_in_strict_mode_a_missing_program_fails_the_test(tmp_path):
    printed = run(tmp_path, strict="1")
    assert "2 skipped, 3 errors" in printed
    assert "ERROR test_some.py::test_other" in printed
