"""Injects host-level faults into three machines whose workers share a member, and checks every reply.

All workers are forked without Python's fork hooks. Some attach to the shared store. Others connect through proxies that
delay writes, drop their replies and deliver duplicates. The faults are full disks, killed member processes, service
reloads and lost disks.

All three members must recover from each fault without intervention. The history must be linearizable, no lock may have
two holders, and the members' states must match.
"""

import contextlib
import json
import time
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

from tests.faults.checks import wrong_with
from tests.harness.campaign import Campaign
from tests.harness.ports import free_ports
from tests.harness.process_cluster import LIFETIME_S
from tests.harness.processes import PACKAGES
from tests.harness.resp_proxy import RespProxy
from tests.harness.waiting import HANG_S, wait_until
from tests.soak import cached_load
from tests.soak.campaign.checks import Holding, check_holdings
from tests.soak.hosts.machine import Machine, finish, launch
from tests.soak.permits import check_permits

import tenure
from tenure.engine._membership.replacement import MAX_A_DAY
from tenure.errors import TenureError
from tenure.sim.history import read_history

KEPT_SHARE = 0.15
HEAL_S = 2 * HANG_S
ANSWERS_BETWEEN_FAULTS = 200


class FaultsOfHosts(Campaign):
    """The host fault campaign. `reads` sets `Config.reads`. All processes exit after `lifetime_s`.

    If `former` is the import path of an older release, additional connected workers run that release.
    """

    def __init__(
        self, folder: Path, seed: int, *, reads: str = "lease", lifetime_s: int = LIFETIME_S, former: Path | None = None
    ) -> None:
        super().__init__(folder, seed)
        self.packages = {"connected": PACKAGES} | ({"former": former} if former else {})
        self.common = {"seed": seed, "lifetime_s": lifetime_s, "reads": reads}

    def start(self) -> None:
        folder, stack = self.folder, self.stack
        ports = free_ports(9)
        addresses = [f"127.0.0.1:{port}" for port in ports]
        self.machines = []
        for at in range(3):
            endpoints = {"members": addresses[:3], "redis": addresses[3 + at], "admin": addresses[6 + at]}
            machine = Machine(folder, id=at + 1, **endpoints, **self.common)
            self.machines.append(stack.enter_context(contextlib.closing(machine)))
        self.relays = [stack.enter_context(RespProxy(port)) for port in ports[3:6]]
        for relay in self.relays:
            relay.keeps = lambda: self.random.random() < KEPT_SHARE
            relay.copies = lambda: self.random.random() < 0.5
        for machine in self.machines:
            machine.start()
        relays = [relay.address for relay in self.relays]
        self.connected = {
            name: stack.enter_context(
                launch(folder, packages, role="connected", name=name, relays=relays, **self.common)
            )
            for name, packages in self.packages.items()
        }
        self.in_background(self.deliver_late_copies)

    def deliver_late_copies(self) -> None:
        """Deliver held writes to random members after random delays, sometimes repeatedly."""
        late: list[list[bytes]] = []
        while not self.over.wait(0.02):
            for relay in self.relays:
                while not relay.kept.empty():
                    late.append(relay.kept.get())
            self.random.shuffle(late)
            while len(late) > 2:
                command = late[-1] if self.random.random() < 0.3 else late.pop()
                with contextlib.suppress(OSError, EOFError):
                    self.random.choice(self.relays).deliver(command)
                    self.report.faults["late copies"] += 1

    # ---- faults

    def full_disks(self) -> None:
        machine = self.random.choice(self.machines)

        def has_failed() -> bool:
            machine.fill_disk()  # refill, since a snapshot frees space
            return machine.ask().get("failure") == "disk_full"

        wait_until(has_failed, "a member fails for its full disk")
        time.sleep(self.random.uniform(0.2, 2.0))
        machine.free_disk()

    def holders_killed(self) -> None:
        self.random.choice(self.machines).kill_holder()

    def reloads(self) -> None:
        self.random.choice(self.machines).reload()

    def members_replaced(self) -> bool:
        """Wipe the machines' disks round-robin, up to the daily limit on automatic replacements."""
        count = self.report.faults["members replaced"]
        if count == MAX_A_DAY:
            return False
        machine = self.machines[count % 3]
        former = wait_until(lambda: machine.ask().get("member_id"), "its member is known")
        machine.lose_disk()

        def has_its_vote() -> bool:
            group = machine.ask("v1/members")
            id = group.get("asked", 0)
            return id > max(former, 3) and id in group["voters"] and former not in group["voters"]

        wait_until(has_its_vote, "the member is back under a new id", timeout_s=HEAL_S)
        return True

    def faults(self) -> list[Callable[[], object]]:
        return [self.full_disks, self.holders_killed, self.members_replaced, self.reloads]

    def recover(self) -> None:
        def serves(machine: Machine) -> bool:
            with contextlib.suppress(TenureError), tenure.connect(machine.given["redis"], timeout=2) as store:
                store.set("served", value := machine.name.encode())
                return store.get("served") == value and machine.ask().get("state") in ("leader", "follower")
            return False

        wait_until(lambda: all(map(serves, self.machines)), "every member serves", timeout_s=HEAL_S)
        goal, copies = self.count() + ANSWERS_BETWEEN_FAULTS, self.report.faults["late copies"]
        wait_until(lambda: self.count() >= goal, "the workers get answers")
        wait_until(lambda: self.report.faults["late copies"] > copies, "a late copy is delivered")

    # ---- shutdown and checks

    def count(self) -> int:
        return sum(path.read_bytes().count(b'"ok"') for path in self.folder.glob("workers-*.jsonl"))

    def finish(self) -> None:
        for name, service in self.connected.items():
            finish(self.folder, name, service)
        with contextlib.ExitStack() as stack:
            stores = [stack.enter_context(tenure.open(one.directory, shared=True)) for one in self.machines]
            for machine in self.machines:
                finish(self.folder, machine.name, machine.service)
            wait_until(lambda: len({store.state_hash for store in stores}) == 1, "the states are equal")

    def check(self) -> Iterator[str | None]:
        history = [one for path in self.folder.glob("workers-*.jsonl") for one in read_history(path)]
        lines = (line for path in self.folder.glob("holdings-*.jsonl") for line in path.read_text().splitlines())
        holdings = [Holding(*json.loads(line)) for line in lines]
        self.report.operations.update(
            {"ok": "answered", "fail": "refused"}.get(one.status, "unknown") for one in history
        )
        self.report.operations["holdings of locks"] = len(holdings)
        for path in self.folder.glob("cached-former.*.jsonl"):
            self.report.operations["cached results in the former release"] += path.read_text().count("computed_ns")
        logs = "".join(path.read_text() for path in self.folder.glob("*.log"))
        yield from cached_load.check_cached(self.folder, self.report.operations)
        yield wrong_with(history)
        yield check_holdings(holdings)
        yield from check_permits(self.folder, self.report.operations)
        yield logs[logs.index("Traceback") :][:3000] if "Traceback" in logs else None
