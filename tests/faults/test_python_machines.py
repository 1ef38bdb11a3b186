"""Members with a state machine in Python are killed at any moment, while some commands make the machine raise.

States would differ if the log did not record skipped commands, or if a machine could not roll back to a snapshot. If
the decision of a killed leader were lost, a name that was reported as failed would be present.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
import time
from pathlib import Path

import pytest
from tests.faults.cluster import ROOT, tail
from tests.harness.ports import free_ports
from tests.harness.speed import fast_enough
from tests.harness.waiting import wait_until

PROGRAM = Path(__file__).parent / "machine_process.py"


class Member:
    """The successive processes of one member, which all write to one file."""

    def __init__(self, folder: Path, id: int, addresses: list[str]) -> None:
        self.folder, self.id, self.addresses = folder, id, addresses
        self.said = folder / f"said-{id}"
        self.log = folder / f"log-{id}"
        self.incarnations = 0
        self.start()

    def start(self) -> None:
        self.incarnations += 1
        command = [
            sys.executable,
            str(PROGRAM),
            str(self.folder / str(self.id)),
            str(self.id),
            f"{self.id}.{self.incarnations}",
        ]
        with self.said.open("ab") as said, self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*command, *self.addresses], stdin=subprocess.PIPE, stdout=said, stderr=log, cwd=ROOT
            )

    def kill(self) -> None:
        self.process.kill()
        self.process.communicate()
        with self.said.open("ab") as said:
            said.write(b"\n")  # after an incomplete line

    def ask(self) -> None:
        assert self.process.stdin is not None
        assert self.process.poll() is None, tail(self.log)
        self.process.stdin.write(b"\n")
        self.process.stdin.flush()

    def lines(self) -> list[list]:
        found = []
        for line in self.said.read_text().splitlines():
            try:
                found.append(json.loads(line))
            except ValueError:
                continue  # cut off by a kill
        return found

    def holds(self) -> list | None:
        last = [what for word, what in self.lines() if word == "holds"]
        return last[-1] if last else None


@pytest.mark.long
def test_after_any_kill_all_hold_what_was_acknowledged_and_nothing_that_failed(tmp_path, seed, long):
    luck = random.Random(seed)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    members = [Member(tmp_path, id, addresses) for id in (1, 2, 3)]
    try:
        end = time.monotonic() + (300 if long else 20)
        time.sleep(2)
        while time.monotonic() < end:
            one = luck.choice(members)
            one.kill()
            time.sleep(luck.uniform(0, 1))
            one.start()
            time.sleep(luck.uniform(0.5, 2.5))
        for one in members:
            one.ask()
        wait_until(lambda: all(one.holds() for one in members), "everybody says what it holds")
        for one in members:  # again, now that the writes have stopped
            one.ask()
        wait_until(
            lambda: len({json.dumps(one.holds()[1]) for one in members if one.holds()}) == 1, "everybody holds the same"
        )
        told: dict[str, set[str]] = {}
        for one in members:
            for word, name in one.lines():
                if word not in {"holds", "error"}:
                    told.setdefault(word, set()).add(name)
        names = members[0].holds()[1]
        print({word: len(those) for word, those in told.items()}, [one.incarnations for one in members], len(names))
        assert len(names) == len(set(names)), "something was applied twice"
        assert told["applied"] <= set(names), "what was acknowledged is lost"
        assert not {name for name in names if name[0] != "+"}, "what the machine refused, or raised over, is there"
        fast_enough(len(told["failed"]) > 3, "too few commands failed to show anything")
        assert all(one.holds()[2]["snapshots"] or one.holds()[2]["snapshot_index"] for one in members)
    finally:
        for one in members:
            one.process.kill()
            one.process.communicate()
