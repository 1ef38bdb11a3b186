"""The faults of hosts: three machines whose workers share a member, and a check of every answer that they got.

All workers were forked without Python's hooks. Some are attached. The others are connected through relays that keep
writes back, pass them on without their answers, and deliver them again later. Meanwhile disks fill up and are freed,
holders are killed, services are reloaded, and members lose their disks.

Nobody helps a member back. After each fault, and at the end, all three must serve again by themselves. One order of all
operations must explain every answer, no lock may have had two holders, and the members' states must be equal.
"""

from __future__ import annotations

import contextlib
import json
import random
import threading
import time
from typing import TYPE_CHECKING

from tests.faults.cluster import wrong_with
from tests.harness.ports import free_ports
from tests.harness.resp_proxy import RespProxy
from tests.harness.waiting import wait_until
from tests.soak.campaign.campaign import Result
from tests.soak.campaign.judges import Holding, judge_holdings
from tests.soak.hosts.machine import Machine, finish, launch

import tenure
from tenure.engine._membership.replacement import MAX_A_DAY
from tenure.errors import TenureError
from tenure.sim.history import read_history

if TYPE_CHECKING:
    from pathlib import Path

KEPT_SHARE = 0.15
HEAL_S = 90.0
CONNECTED = "connected"


class Campaign:
    """One run."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack, *, seconds: float, seed: int, reads: str) -> None:
        self.folder = folder
        self.source = random.Random(seed)
        self.result = Result(seed)
        self.over = threading.Event()
        self.common = {"seed": seed, "lifetime_s": int(seconds) + 300, "reads": reads}
        ports = free_ports(9)
        addresses = [f"127.0.0.1:{port}" for port in ports]
        self.machines = []
        for at in range(3):
            places = {"members": addresses[:3], "redis": addresses[3 + at], "admin": addresses[6 + at]}
            machine = Machine(folder, id=at + 1, **places, **self.common)
            self.machines.append(stack.enter_context(contextlib.closing(machine)))
        self.relays = [stack.enter_context(RespProxy(port)) for port in ports[3:6]]
        for relay in self.relays:
            relay.keeps = lambda: self.source.random() < KEPT_SHARE
            relay.copies = lambda: self.source.random() < 0.5

    def deliver_late_copies(self) -> None:
        """Each goes to any member, after a random delay, and perhaps once more later."""
        late: list[list[bytes]] = []
        while not self.over.wait(0.02):
            for relay in self.relays:
                while not relay.kept.empty():
                    late.append(relay.kept.get())
            self.source.shuffle(late)
            while len(late) > 2:
                command = late[-1] if self.source.random() < 0.3 else late.pop()
                with contextlib.suppress(OSError, EOFError):
                    self.source.choice(self.relays).deliver(command)
                    self.result.faults["late copies"] += 1

    # ---- faults

    def fill_a_disk(self) -> None:
        machine = self.source.choice(self.machines)

        def has_failed() -> bool:
            machine.fill_disk()  # again, since a snapshot frees room
            return machine.ask().get("failure") == "disk_full"

        wait_until(has_failed, "a member fails for its full disk")
        time.sleep(self.source.uniform(0.2, 2.0))
        machine.free_disk()
        self.result.faults["full disks"] += 1

    def kill_a_holder(self) -> None:
        self.source.choice(self.machines).kill_holder()
        self.result.faults["holders killed"] += 1

    def reload_a_service(self) -> None:
        self.source.choice(self.machines).reload()
        self.result.faults["reloads"] += 1

    def replace_a_member(self) -> None:
        """The founders in turn, and then a replacement, until an operator would have to ask for the next."""
        count = self.result.faults["members replaced"]
        if count == MAX_A_DAY:
            return
        machine = self.machines[count % 3]
        former = wait_until(lambda: machine.ask().get("member_id"), "its member is known")
        machine.lose_disk()

        def has_its_vote() -> bool:
            group = machine.ask("v1/members")
            id = group.get("asked", 0)
            return id > max(former, 3) and id in group["voters"] and former not in group["voters"]

        wait_until(has_its_vote, "the member is back under a new id")
        self.result.faults["members replaced"] += 1

    def all_serve(self) -> None:
        def serves(machine: Machine) -> bool:
            with contextlib.suppress(TenureError), tenure.connect(machine.given["redis"], timeout=2) as store:
                store.set("served", value := machine.name.encode())
                return store.get("served") == value and machine.ask().get("state") in ("leader", "follower")
            return False

        wait_until(lambda: all(map(serves, self.machines)), "every member serves")

    # ---- the whole

    def answered(self) -> int:
        return sum(path.read_bytes().count(b'"ok"') for path in self.folder.glob("workers-*.jsonl"))

    def disturb(self, operations: int, rounds: int, end: float) -> None:
        kinds = [self.fill_a_disk, self.kill_a_holder, self.replace_a_member, self.reload_a_service]
        while (rounds > 0 or self.answered() < operations) and time.monotonic() < end:
            for kind in kinds:
                self.all_serve()
                time.sleep(self.source.uniform(0.3, 1.0))
                kind()
            self.source.shuffle(kinds)
            rounds -= 1

    def run(self, *, operations: int, rounds: int, seconds: float) -> Result:
        began = time.monotonic()
        for machine in self.machines:
            machine.start()
        addresses = [relay.address for relay in self.relays]
        connected = launch(self.folder, role="connected", name=CONNECTED, relays=addresses, **self.common)
        delivering = threading.Thread(target=self.deliver_late_copies, daemon=True)
        delivering.start()
        try:
            self.disturb(operations, rounds, began + seconds)
            self.all_serve()
            finish(self.folder, CONNECTED, connected)
            self.over.set()
            delivering.join()
            self.end_with_equal_states()
        except AssertionError as failure:
            self.result.wrong.append("\n".join([str(failure), *(str(one.ask()) for one in self.machines)]))
        finally:
            self.over.set()
            if connected.poll() is None:
                connected.kill()
                connected.communicate()
        self.result.seconds = time.monotonic() - began
        if not self.result.wrong:
            self.judge()
        return self.result

    def end_with_equal_states(self) -> None:
        with contextlib.ExitStack() as stack:
            stores = [stack.enter_context(tenure.open(one.directory, shared=True)) for one in self.machines]
            for machine in self.machines:
                finish(self.folder, machine.name, machine.service)
            wait_until(lambda: len({store.state_hash for store in stores}) == 1, "the states are equal")

    def judge(self) -> None:
        history = [one for path in self.folder.glob("workers-*.jsonl") for one in read_history(path)]
        lines = (line for path in self.folder.glob("holdings-*.jsonl") for line in path.read_text().splitlines())
        holdings = [Holding(*json.loads(line)) for line in lines]
        self.result.operations.update(
            {"ok": "answered", "fail": "refused"}.get(one.status, "unknown") for one in history
        )
        self.result.operations["holdings of locks"] = len(holdings)
        logs = "".join(path.read_text() for path in self.folder.glob("*.log"))
        raised = logs[logs.index("Traceback") :][:3000] if "Traceback" in logs else None
        self.result.wrong = [one for one in (wrong_with(history), judge_holdings(holdings), raised) if one is not None]


def run(folder: Path, *, operations: int, rounds: int, seconds: float, seed: int, reads: str = "lease") -> Result:
    """Run until this many operations are answered and each fault has come `rounds` times, or for `seconds`."""
    with contextlib.ExitStack() as stack:
        campaign = Campaign(folder, stack, seconds=seconds, seed=seed, reads=reads)
        return campaign.run(operations=operations, rounds=rounds, seconds=seconds)
