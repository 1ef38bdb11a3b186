"""Fixtures for all tests of this folder."""

import os
import sys
from pathlib import Path

import pytest

import tenure


@pytest.fixture
def folder(tmp_path):
    """Provide a working directory, and an environment with `tenure` and `python` on the PATH."""
    programs = tmp_path / "bin"
    programs.mkdir()
    # Bash and curl cannot run with a sanitizer's library, so only Python gets it.
    python = f'env LD_PRELOAD="{os.environ.get("LD_PRELOAD", "")}" "{sys.executable}"'
    for name, command in {"python": python, "tenure": f"{python} -m tenure.cli"}.items():
        (programs / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (programs / name).chmod(0o755)
    work = tmp_path / "work"
    work.mkdir()
    environment = os.environ | {
        "PATH": f"{programs}:{os.environ['PATH']}",
        "PYTHONPATH": str(Path(tenure.__file__).parent.parent),
    }
    return work, environment
