"""Runs the `tenure` command for the tests of `tenure bench`."""

import os
import subprocess
import sys


def tenure(*arguments, **kwargs):
    environment = {**os.environ, "COLUMNS": "160", **kwargs.pop("env", {})}
    return subprocess.run(
        [sys.executable, "-m", "tenure.cli", *arguments],
        capture_output=True,
        text=True,
        env=environment,
        check=False,
        **kwargs,
    )
