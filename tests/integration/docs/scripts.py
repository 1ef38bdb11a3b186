"""Runs the manual's examples as scripts, in a folder of their own."""

import contextlib
import subprocess
from pathlib import Path

from tests.harness.postgresql_server import new_name, shared_server, url_of
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S

DATABASE = "postgresql://app@db/shop"  # replaced with a fresh database


def run(command: list[str], script: str, work: Path, environment: dict[str, str]) -> str:
    """Run a script and kill any leftover processes."""
    if DATABASE in script:
        shared_server().sql(f"CREATE DATABASE {(name := new_name())} OWNER app")
        script = script.replace(DATABASE, url_of(shared_server().port, database=name))
    log = work.with_name("output")
    with (
        Process(command, log=log, cwd=work, env=environment, stdin=subprocess.PIPE, start_new_session=True) as process,
        contextlib.suppress(subprocess.TimeoutExpired),
    ):
        process.communicate(script.encode(), timeout=4 * HANG_S)
    assert process.returncode == 0, log.read_text()
    return log.read_text()
