"""A simulated machine with a small disk and workers that share a member."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import urllib.request
from typing import Any
lazy from pathlib import Path

from tests.harness.processes import PACKAGES, Process
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import keepers

DISK_BYTES = 32 << 20
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))
# libc's fork would also skip the hooks, but the child hangs if another thread is waiting for the GIL.
WITHOUT_FORK_HOOKS = """
import os, runpy, warnings
warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
os.register_at_fork = lambda **hooks: None
runpy.run_module("tests.soak.hosts.service", run_name="__main__")
"""


def launch(folder: Path, packages: Path = PACKAGES, **given: Any) -> Process:
    """Start a process of `service.py`, which imports tenure from `packages`."""
    return Process(
        [
            sys.executable,
            "-c",
            WITHOUT_FORK_HOOKS,
            json.dumps(given | {"folder": str(folder), "packages": str(packages)}),
        ],
        log=folder / f"{given['name']}.log",
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": f"{packages}:{ROOT}"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )


def finish(folder: Path, name: str, service: Process) -> None:
    """Stop a service gracefully, so that its histories are complete."""
    (folder / f"over-{name}").touch()
    service.communicate(timeout=HANG_S)
    assert service.returncode == 0, f"the service {name} has failed\n{service.describe()}"


class Machine:
    """A simulated machine with a tmpfs disk. Requires root."""

    def __init__(self, folder: Path, **given: Any) -> None:
        self.folder, self.given = folder, given
        self.disk = folder / f"disk-{given['id']}"
        self.directory = self.disk / "data"
        self.starts = 0
        self.processes: list[Process] = []
        self.disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", self.disk], check=True)

    @property
    def name(self) -> str:
        return f"m{self.given['id']}-{self.starts}"

    def launch(self, role: str) -> Process:
        process = launch(self.folder, **self.given, role=role, name=self.name, directory=str(self.directory))
        self.processes.append(process)
        return process

    def start(self) -> None:
        self.starts += 1
        self.holder = self.launch("holder")
        self.holder.read_line()
        self.service = self.launch("attached")

    def stop(self) -> None:
        finish(self.folder, self.name, self.service)
        if self.holder.poll() is None:
            self.holder.communicate(timeout=HANG_S)
        wait_until(lambda: not keepers(self.directory))

    def reload(self) -> None:
        """Start new workers, then stop the old ones."""
        name, old = self.name, self.service
        self.starts += 1
        self.service = self.launch("attached")
        wait_until(lambda: list(self.folder.glob(f"workers-{self.name}.*")))
        finish(self.folder, name, old)

    def kill_holder(self) -> None:
        wait_until(lambda: list(self.folder.glob(f"workers-{self.name}.*")))  # workers are needed to restart the member
        if self.holder.poll() is None:
            self.holder.end()
        else:
            os.kill(wait_until(lambda: keepers(self.directory))[0], signal.SIGKILL)

    def fill_disk(self) -> None:
        with contextlib.suppress(OSError), (self.disk / "filler").open("ab", buffering=0) as filler:
            for _ in range(DISK_BYTES >> 12):
                filler.write(bytes(1 << 12))

    def free_disk(self) -> None:
        (self.disk / "filler").unlink()

    def lose_disk(self) -> None:
        self.stop()
        shutil.rmtree(self.directory)
        self.start()

    def ask(self, path: str = "status") -> dict[str, Any]:
        """Query the admin endpoint. Returns {} if the member is not running."""
        try:
            with DIRECT.open(f"http://{self.given['admin']}/{path}", timeout=5) as reply:
                return json.load(reply)
        except OSError, ValueError:
            return {}

    def close(self) -> None:
        for process in self.processes:
            process.end()
        for pid in keepers(self.directory):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        subprocess.run(["umount", "--lazy", self.disk], check=True)
