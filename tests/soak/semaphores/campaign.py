"""Five processes contend for two semaphores and a lock, under kills, freezes and leadership transfers.

Three are members with `reads="everywhere"`, and two are remote clients. One of each may run an older release.
Holder limits must never be exceeded, lock tokens must increase, and no process may starve.
"""

import json
import os
import subprocess
import sys
import time
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

from tests.harness.campaign import Campaign
from tests.harness.ports import free_ports
from tests.harness.process_cluster import LIFETIME_S
from tests.harness.processes import PACKAGES, Process
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until
from tests.soak.permits import TTL_S, check_permits

MEMBERS, EVERYONE, FORMER = (1, 2, 3), (1, 2, 3, 4, 5), (3, 5)


class Semaphores(Campaign):
    """The semaphore campaign. `former` is an older release's import path; processes exit after `lifetime_s`."""

    def __init__(self, folder: Path, seed: int, *, former: Path | None = None, lifetime_s: int = LIFETIME_S) -> None:
        super().__init__(folder, seed)
        self.former, self.lifetime_s = former, lifetime_s
        self.processes: dict[int, Process] = {}
        self.names: dict[int, str] = {}

    def start(self) -> None:
        self.addresses = [f"127.0.0.1:{port}" for port in free_ports(6)]
        for id in EVERYONE:
            self.launch(id)

    def launch(self, id: int) -> None:
        is_former = self.former is not None and id in FORMER
        self.names[id] = name = f"{'former' if is_former else 'current'}-{id}-{self.report.faults.total()}"
        given = {"folder": str(self.folder), "name": name, "id": id, "lifetime_s": self.lifetime_s}
        given |= {"members": self.addresses[:3], "redis": self.addresses[3:], "is_former": is_former}
        process = Process(
            [sys.executable, "-m", "tests.soak.semaphores.callers", json.dumps(given)],
            log=self.folder / f"{name}.log",
            cwd=ROOT,
            env=os.environ | {"PYTHONPATH": f"{self.former if is_former else PACKAGES}:{ROOT}"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.processes[id] = self.stack.enter_context(process)
        assert process.read_line().startswith(str(self.former if is_former else PACKAGES)), "it runs another build"

    def command(self, id: int, line: str) -> None:
        print(line, file=self.processes[id].stdin, flush=True)
        self.processes[id].read_line()

    # ---- faults

    def handovers(self) -> None:
        for id in self.random.choices(MEMBERS, k=10):
            self.command(id, "hand over")
            time.sleep(self.random.uniform(0, 0.1))

    def kills(self) -> None:
        self.processes[id := self.random.choice(EVERYONE)].end()
        self.launch(id)

    def freezes(self) -> None:
        process = self.processes[self.random.choice(EVERYONE)]
        process.freeze()
        time.sleep(self.random.uniform(0.1, 1.5 * TTL_S))
        process.resume()

    def faults(self) -> list[Callable[[], object]]:
        return [self.handovers, self.kills, self.freezes]

    def recover(self) -> None:
        def size_of(name: str) -> int:
            return sum(path.stat().st_size for path in self.folder.glob(f"{name}.bursts.permits"))

        before = {name: size_of(name) for name in self.names.values()}
        wait_until(lambda: all(size_of(name) > size for name, size in before.items()), "every process gets a permit")

    # ---- shutdown and checks

    def count(self) -> int:
        return 0  # this campaign is limited by rounds or time instead

    def finish(self) -> None:
        for id in EVERYONE:
            self.command(id, "stop")
        for process in self.processes.values():
            process.communicate(timeout=HANG_S)
            assert process.returncode == 0, process.describe()

    def check(self) -> Iterator[str | None]:
        yield from check_permits(self.folder, self.report.operations)
        for log in self.folder.glob("current-*.log"):
            if "Traceback" in (text := log.read_text()):
                yield text[text.index("Traceback") :][:3000]
