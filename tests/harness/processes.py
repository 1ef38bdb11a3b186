"""Subprocess helpers for tests."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any
lazy from collections.abc import Sequence

from tests.harness import waiting
from tests.harness.threads import threads_of
from tests.harness.waiting import HANG_S, wait_until

import tenure

PACKAGES = Path(tenure.__file__).resolve().parents[1]  # lets subprocesses import the same build as the test
TENURE = [sys.executable, "-m", "tenure.cli"]


class Process(subprocess.Popen):
    """A `Popen` that is killed when its `with` block exits, along with its group if it is a session leader."""

    def __init__(self, command: Sequence[object], *, log: Path | None = None, **options: Any) -> None:
        """Append output to `log`, unless `options` redirect it. A `wait_until` timeout prints the log's tail."""
        self.log = log
        self.leads_group = bool(options.get("start_new_session"))
        with log.open("ab") if log else contextlib.nullcontext() as stream:
            super().__init__([str(part) for part in command], **{"stdout": stream, "stderr": stream} | options)
        if log is not None:
            waiting.running.add(self)

    def __exit__(self, *_: object) -> None:
        self.end()

    def end(self) -> None:
        """Kill the process, wait for it, and close its pipes. It may have ended already."""
        waiting.running.discard(self)
        if self.leads_group:
            self.leads_group = False  # the group's id may be reused from now on
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)
        self.kill()
        self.wait()
        for pipe in (self.stdin, self.stdout, self.stderr):
            if pipe is not None:
                with contextlib.suppress(BrokenPipeError):
                    pipe.close()

    def stop(self, number: signal.Signals = signal.SIGTERM) -> int:
        """Send a signal, and return the exit status."""
        self.send_signal(number)
        return self.wait(HANG_S)

    def freeze(self) -> None:
        freeze(self.pid)

    def resume(self) -> None:
        self.send_signal(signal.SIGCONT)

    def read_line(self) -> Any:
        """Read a line from stdout. On EOF, fail and show the log."""
        assert self.stdout is not None
        line = self.stdout.readline()
        assert line, f"the output has ended\n{self.describe()}"
        return line

    def describe(self) -> str:
        state = "is running" if self.poll() is None else f"ended with {self.returncode}"
        return f"---- process {self.pid} {state}: {' '.join(self.args)[:200]}\n{tail(self.log)}"


def freeze(pid: int) -> None:
    """Send SIGSTOP, and wait until every thread has stopped."""
    os.kill(pid, signal.SIGSTOP)
    wait_until(lambda: {thread.state for thread in threads_of(pid)} == {"T"}, f"process {pid} stops")


def tail(log: Path | None, lines: int = 30) -> str:
    """Return the last lines of a log."""
    if log is None or not log.exists():
        return "(no log)"
    return "\n".join(log.read_text(errors="replace").splitlines()[-lines:])


def plain() -> dict[str, str]:
    """The environment for other programs: `ps` and others hang when a sanitizer's library is preloaded."""
    return {name: value for name, value in os.environ.items() if name != "LD_PRELOAD"}
