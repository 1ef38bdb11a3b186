"""Runs cases in a sandboxed driver, which forks a fresh process for each of them."""

import contextlib
import ctypes
import fcntl
import importlib.util
import json
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Self

from tests.virtual_time import sandbox
from tests.virtual_time.cases import Case, Result, Violation
from tests.virtual_time.compiling import built_library

RESULT_PREFIX = "RESULT "  # see driver/__main__.py
GAVE_UP_PREFIX = "the simulation cannot continue: "  # see library/unsupported.c


def installed_package() -> Path:
    return Path(importlib.util.find_spec("tenure").origin).parent


class Simulation:
    """One driver process. It takes a few seconds to start, and runs one case at a time."""

    def __init__(self, package: Path | None = None) -> None:
        """`package` is the folder of the tenure to test, with its compiled modules."""
        self._trace = ctypes.CDLL(None).memfd_create(b"trace", 0)  # some builds of Python lack `os.memfd_create`
        fcntl.fcntl(self._trace, fcntl.F_SETFL, os.O_APPEND)
        script = [sys.executable, "-I", sandbox.__file__, built_library(), package or installed_package()]
        self._driver = subprocess.Popen(
            [*sandbox.NAMESPACES, *script],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._trace,
            process_group=0,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        with contextlib.suppress(BrokenPipeError), self._driver:
            os.killpg(self._driver.pid, signal.SIGKILL)  # the group includes a run that is still in progress
        os.close(self._trace)

    def run(self, case: Case) -> Result:
        trace, wait_status, processor_s = self._exchange(case)
        before, _, last_line = trace.rstrip("\n").rpartition("\n")
        if wait_status == 0 and last_line.startswith(RESULT_PREFIX):
            fields = json.loads(last_line.removeprefix(RESULT_PREFIX))
            violations = [Violation(*violation) for violation in fields.pop("violations")]
            return Result(case, violations, before, processor_s, **fields)
        if last_line.startswith(GAVE_UP_PREFIX):
            reason = last_line.removeprefix(GAVE_UP_PREFIX)
        else:
            reason = f"exit code {os.waitstatus_to_exitcode(wait_status)}"
        return Result(case, [Violation("the run was aborted", reason)], trace, processor_s)

    def list_series(self) -> list[str]:
        """Return every "PROCEDURE/FAULT" of the search "steps"."""
        trace, wait_status, _ = self._exchange(Case("list"))
        if wait_status != 0:
            raise RuntimeError(f"the driver has failed:\n{trace}")
        return trace.split()

    def _exchange(self, case: Case) -> tuple[str, int, float]:
        with contextlib.suppress(BrokenPipeError):  # the trace says why the driver has ended
            self._driver.stdin.write(case.request())
            self._driver.stdin.flush()
        answer = self._driver.stdout.readline()
        trace = os.pread(self._trace, os.fstat(self._trace).st_size, 0).decode(errors="replace")
        os.ftruncate(self._trace, 0)
        if not answer:
            raise RuntimeError(f"the driver has failed:\n{trace}")
        wait_status, processor_ms = map(int, answer.split())
        return trace, wait_status, processor_ms / 1000
