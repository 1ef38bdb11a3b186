"""Runs small programs in subprocesses, for tests that fork, exit or kill a process."""

import sys
import textwrap
from subprocess import PIPE

from tests.harness.processes import Process
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.waiting import HANG_S
from tests.integration.cli.processes import environment


def run_program(addresses, body, *, exit_code=0):
    """Run `body` with a connection in `store`. Returns what it printed."""
    head = f"import os, time, tenure\n{LENGTHEN}\nstore = tenure.connect({addresses!r}, timeout={HANG_S})\n"
    command = [sys.executable, "-c", head + textwrap.dedent(body)]
    with Process(command, stdout=PIPE, stderr=PIPE, text=True, env=environment(), start_new_session=True) as program:
        printed, errors = program.communicate(timeout=4 * HANG_S)
    assert program.returncode == exit_code, errors
    return printed
