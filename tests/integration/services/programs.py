"""Small programs in processes of their own, for tests that fork, exit or are killed."""

import subprocess
import sys
import textwrap

from tests.integration.cli.processes import environment


def run_program(addresses, body, *, exit_code=0):
    """Run `body` with a connection in `store`. Returns what it printed."""
    source = f"import os, time, tenure\nstore = tenure.connect({addresses!r})\n{textwrap.dedent(body)}"
    done = subprocess.run(
        [sys.executable, "-c", source], capture_output=True, text=True, timeout=50, env=environment(), check=False
    )
    assert done.returncode == exit_code, done.stderr
    return done.stdout
