"""Runs `tenure` commands as real processes. Every wait has a timeout."""

import os
import signal
import subprocess
from pathlib import Path

from tests.harness.process_cluster import MemberProcess
from tests.harness.processes import PACKAGES, TENURE
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S

from tenure.admin import ask_status
from tenure.errors import TenureError

FAST = {"tick_s": 0.01, "heartbeat_s": 0.03, "election_timeout_s": 0.3}
STABLE_FLAGS = [f"--set={name}={value}" for name, value in settings_of(STABLE).items()]
NO_ANSWER = (TenureError, OSError)  # raised while a member is starting or stopped


def environment() -> dict[str, str]:
    return os.environ | {"PYTHONPATH": str(PACKAGES), "COLUMNS": "140"}


def tenure(*arguments: str, timeout: float = 2 * HANG_S) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*TENURE, *arguments], capture_output=True, text=True, timeout=timeout, env=environment(), check=False
    )


class Served:
    """A single `tenure serve` process. Use `ServedCluster` for several."""

    def __init__(self, *arguments: str, log: Path) -> None:
        self.log = log
        self.process = MemberProcess([*TENURE, "serve", *arguments], log=log, env=environment())
        try:
            self.ready = self.process.wait_ready().ready
        except BaseException:
            self.process.end()
            raise
        self.admin = self.ready["admin"]

    def status(self) -> dict:
        return ask_status(self.admin, timeout=HANG_S)

    def end(self, number: signal.Signals = signal.SIGTERM) -> int:
        return self.process.stop(number)

    def clean_up(self) -> None:
        self.process.end()
