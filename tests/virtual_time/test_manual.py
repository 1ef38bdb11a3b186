"""The examples in docs/internals/virtual-time.md work."""

import shlex
import shutil
import subprocess
import sys

import pytest
from tests.harness.tree import ROOT
from tests.integration.docs.documents import parsed
from tests.virtual_time.cases import COMMAND

PAGE = "docs/internals/virtual-time.md"

# The fixture skips the tests where the simulation cannot run.
pytestmark = [pytest.mark.long, pytest.mark.usefixtures("simulation")]


def search(checkout, *arguments):
    command = [sys.executable, "-m", "tests.virtual_time", *arguments]
    result = subprocess.run(command, cwd=checkout, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def test_example_of_a_replay_strikes_its_step():
    (block,) = parsed(PAGE, "Replaying a failure")
    assert "THE FAULT STRIKES" in search(ROOT, *shlex.split(block.text.rpartition(COMMAND)[2]))


def test_example_of_a_scenario_passes(tmp_path):
    (block,) = parsed(PAGE, "Adding a scenario")
    for folder in ("tests/virtual_time", "tests/harness"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    with (tmp_path / "tests/virtual_time/driver/steps/procedures.py").open("a") as procedures:
        procedures.write(f'{block.text}\nSCENARIOS["transfer-open-3"] = (transfer, "open", 3)\n')
    assert "3 passed, 0 failed" in search(tmp_path, "steps", "transfer-open-3/allocation", "--sample", "2")
