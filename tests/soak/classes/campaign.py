"""Compares a randomly generated replicated class with an unreplicated instance, after each call and fault."""

import contextlib
import dataclasses
import json
import random
import shutil
import subprocess
import sys
lazy from pathlib import Path

from tests.faults.previous import full_name, previous_packages
from tests.harness.ports import free_addresses
from tests.harness.process_cluster import POWER_LOSS
from tests.harness.processes import PACKAGES, Process
from tests.harness.timing import FAILOVER, settings_of
from tests.harness.tree import ROOT
from tests.harness.waiting import wait_until
from tests.soak.classes.programs import draw, draw_call

PLAIN = 0


class Campaign(contextlib.AbstractContextManager):
    def __init__(self, folder: Path, *, seed: int, size: int, release: str | None = None) -> None:
        """The members begin with `release`, if one is given, and are upgraded one by one."""
        self.folder, self.chance, self.release = folder, random.Random(seed), release
        self.program, self.version = draw(self.chance, release), 0
        self.former = {id: previous_packages(full_name(release)) for id in range(1, size + 1) if release}
        self.config = dataclasses.replace(FAILOVER, snapshot_every=self.chance.choice([15, 10_000]))
        self.addresses = free_addresses(range(1, size + 1))
        self.processes: dict[int, Process] = {}

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.end()

    def start(self, *ids: int) -> None:
        (folder := self.folder / f"version-{self.version}").mkdir(exist_ok=True)
        if not (path := folder / "program.py").exists():
            path.write_text(self.program.text(self.version))
        for id in ids:
            given = {"names": self.program.names, "names_exceptions": self.release != "3dd9f532"}
            if id != PLAIN:
                given |= {"id": id, "directory": str(self.folder / str(id)), "members": self.addresses}
                given |= {"config": settings_of(self.config)}
            path = f"{folder}:{self.former.get(id, PACKAGES)}:{ROOT}"
            variables = {"PYTHONPATH": path, "PYTHONHASHSEED": str(self.chance.randrange(999))}
            self.processes[id] = Process(
                [sys.executable, "-m", "tests.soak.classes.member", json.dumps(given)], log=self.folder / f"log-{id}",
                env=variables | POWER_LOSS, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
            )  # fmt: skip

    def ask(self, id: int, *request: object) -> object:
        print(json.dumps(request), file=self.processes[id].stdin, flush=True)
        return json.loads(self.processes[id].read_line())

    def any_member(self) -> int:
        return self.chance.choice(list(self.addresses))

    def compare(self, *request: object, ids=None) -> None:
        expected = self.ask(PLAIN, *request)
        for id in ids or self.addresses:
            found = self.ask(id, *request)
            assert found == expected, (
                f"member {id} answers {request} with\n{found}\nand the plain object with\n{expected}"
            )

    def calls(self) -> None:
        for _ in range(self.chance.randrange(5, 25)):
            self.compare("call", *draw_call(self.chance, self.program), ids=[self.any_member()])

    def alarms(self) -> list[str]:
        """Return the log lines that report diverging results."""
        logs = [(self.folder / f"log-{id}").read_text() for id in self.addresses]
        return [
            line
            for log in logs
            for line in log.splitlines()
            if "has another answer" in line or "returned a different result" in line
        ]

    # ------------------------------------------------------------------------------------------------------- faults

    def snapshot(self) -> None:
        assert self.ask(self.any_member(), "snapshot") or "peers" in self.program.names

    def kill(self) -> None:
        self.processes[id := self.any_member()].end()
        self.start(id)

    def cut_power(self) -> None:
        self.ask(self.any_member(), "leave_failing", f"change_{self.program.names[0]}")
        for id in self.addresses:
            self.processes[id].kill()
        for id in self.addresses:
            self.processes[id].end()
        self.start(*self.addresses)

    def replace(self) -> None:
        if len(self.addresses) > 1:
            self.processes[id := self.any_member()].end()
            shutil.rmtree(self.folder / str(id))
            self.start(id)
            self.compare("state", ids=[id])
            wait_until(lambda: self.ask(id, "votes"), "the new member votes")

    def upgrade(self) -> None:
        del self.former[id := self.chance.choice(list(self.former))]
        self.ask(id, "close")
        self.processes[id].end()
        self.start(id)

    def deploy(self) -> None:
        for id in self.addresses:
            self.ask(id, "close")
            self.processes[id].end()
        self.version += 1
        self.ask(PLAIN, "step", 1 + self.version * self.program.has_rules)
        self.start(*self.addresses)

    def run(self) -> None:
        """Run the campaign, failing at the first mismatch."""
        faults = ["snapshot", "snapshot", "kill", "cut_power", "replace", "deploy", "deploy"]
        self.chance.shuffle(faults)
        if self.former:
            faults = [*["snapshot", "upgrade", "kill"] * len(self.former), "deploy"]
        self.start(PLAIN, *self.addresses)
        for fault in faults:
            self.calls()
            self.compare("state")
            print(fault)
            getattr(self, fault)()
            self.compare("state")
        self.calls()
        self.compare("state")
        assert self.alarms() == []
