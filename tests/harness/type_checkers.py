"""Runs mypy or pyright on a program, in which each line that must be flagged ends with `# wrong`."""

import os
import re
import subprocess
import sys

import pytest
from tests.harness.skips import node

CHECKERS = ("mypy", "pyright")


def expect_only_marked_errors(checker, program, folder, modules):
    """mypy reads only `modules`, because it is slow on the whole package."""
    pytest.importorskip(checker)
    if checker == "pyright":
        node()  # pyright runs on the one that it finds on the PATH
    (folder / "typed.py").write_text(program)
    options = ["--follow-imports=skip", *modules] if checker == "mypy" else ["--pythonpath", sys.executable]
    environment = os.environ | {"PYRIGHT_PYTHON_IGNORE_WARNINGS": "1"}  # disables pyright's update check
    command = [sys.executable, "-m", checker, *options, "typed.py"]
    printed = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False).stdout
    found = {int(number) for number in re.findall(r"typed\.py:(\d+):(?:\d+ -)? error", printed)}
    assert found == {number for number, line in enumerate(program.split("\n"), 1) if "# wrong" in line}, printed
