"""The search "deployments". A release that changes a command reaches some members, and is undone.

One member never gets it and keeps running, and calls are made only while the leader has the good code. The group must
then end with the state that the callers were told.
"""

import itertools
import random
import time

from tests.virtual_time.driver import threads, world
from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.cluster import Cluster
from tests.virtual_time.driver.findings import Abandoned, counts, events, note, violation
from tests.virtual_time.driver.machine import Machine
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.world import MICROSECOND, wait_until

from tenure.engine._machines import time_shares
from tenure.replicated import command
from tenure.replicated._machine import ReplicatedMachine


class Bank:
    def __init__(self):
        self.cents = self.deposits = 0

    @command
    def deposit(self, cents):
        self.cents += cents
        self.deposits += 1
        return self.deposits


class EarlierBank(Bank):
    """Other code that behaves the same."""

    @command
    def deposit(self, cents):
        return super().deposit(cents)


class BrokenBank(Bank):
    """Gives the same answers, so that no member notices the change."""

    @command
    def deposit(self, cents):
        return super().deposit(cents - 1)


def make_states_large() -> None:
    """Every checkpoint, and every comparison between calls, now runs out of time."""
    digests = ReplicatedMachine.digests
    time_shares.MAX_PAUSE_S = time_shares.MAX_IDLE_JOB_S = -1
    ReplicatedMachine.digests = lambda machine, check_time: check_time() or digests(machine, check_time)


class Deployment(Cluster):
    """Consecutive seeds go through all orders of three members, each with a small state and a large one."""

    max_lag_entries = 1

    def __init__(self, seed: int) -> None:
        choices = random.Random(seed)
        super().__init__(choices, "class", voter_count=5 if seed % 5 == 4 else 3)
        self.settings = {"snapshot_every": choices.choice([10, 10_000, 10_000]), "max_message_bytes": 16 << 10}
        self.members = [Machine(self, node, member_id=node) for node in range(1, self.voter_count + 1)]
        self.machines = list(self.members)
        self.is_large = seed % 2 == 1
        orders = list(itertools.permutations(self.members))
        self.kept, *self.reached = orders[seed // 2 % 6] if self.voter_count == 3 else choices.choice(orders)
        self.reached = self.reached[: choices.choice([2, 3, 4])]
        self.undone = self.reached[::-1] if seed // 12 % 2 else self.reached
        self.cents = 0
        for machine in self.members:
            self.configure(machine)

    def start_clients(self, machine: Machine) -> None:
        pass

    def restart(self, machines: list[Machine], cls: type, ending: str) -> None:
        note(f"{[machine.number for machine in machines]} get {cls.__name__} after a {ending}")
        if ending == "close":
            self.stop(machines)
        for machine in machines:
            machine.kill(power_cut=ending == "power cut")
            machine.replicated_class = cls
        time.sleep(self.random.choice([0, 0, 0.5, 7]))
        self.start_all()
        self.expect_health("after a restart", 60)
        time.sleep(self.random.choice([0, 0, 0.3, 2]))

    def roll_out(self, machines: list[Machine], cls: type) -> None:
        """Without calls and snapshots in between, the spoilt states are equal, which makes them a majority."""
        ending = self.random.choice(["close", "close", "kill", "power cut"])
        is_eventful = self.random.random() < 0.4
        for batch in itertools.batched(machines, self.random.choice([1, 1, len(machines)]), strict=False):
            self.restart(list(batch), cls, ending)
            if is_eventful:
                self.deposit(self.random.choice([0, 1, 4]))
                self.take_snapshots([machine for machine in self.members if self.random.random() < 0.3])

    def deposit(self, count: int) -> None:
        """Make calls under a leader with the good code. That may be a member whose state the bad code has spoilt."""
        good = [machine for machine in self.members if machine.replicated_class is not BrokenBank]
        if count and (self.leader() not in good or self.random.random() < 0.3):
            self.make_leader(self.random.choice(good))
        for _ in range(count):
            threads.run_on(self.leader().number, self.call_deposit, self.leader())
        self.expect_health("after calls", 60)

    def call_deposit(self, machine: Machine) -> None:
        with Call(machine, "deposit", 10):
            machine.api.call(machine.replicated_class.deposit, 100)
            self.cents += 100

    def check_failed_call(self, call: Call) -> None:
        violation("a call fails long after the faults", call.error, subject=type(call.error).__name__)
        raise Abandoned

    def make_leader(self, machine: Machine) -> None:
        while (leader := self.leader()) is not machine:
            leader.operate("transfer_leadership", machine.member_id)
            self.expect_health("after a transfer", 60)

    def take_snapshots(self, machines: list[Machine]) -> None:
        for machine in machines:
            machine.operate("take_snapshot")

    def balances(self) -> list[int]:
        return [machine.engine.state_machine.owner.cents for machine in self.members]

    def run(self) -> None:
        if self.is_large:
            make_states_large()
        world.set_latencies(link_ns=self.random.choice([30, 500]) * MICROSECOND, sync_ns=100 * MICROSECOND)
        history = self.random.choice(["none", "restart", "deployment"])
        for machine in self.members:
            machine.replicated_class = EarlierBank if history == "deployment" else Bank
        self.start_all()
        self.expect_health("at the start", 60)
        self.deposit(3)
        if history != "none":
            self.roll_out(self.random.sample(self.members, self.voter_count), Bank)
        self.take_snapshots(self.random.choice([self.members, []]))
        self.roll_out(self.reached, BrokenBank)
        self.deposit(2)
        self.take_snapshots(self.random.choice([self.reached, []]))
        self.roll_out(self.undone, Bank)
        self.check()

    def check(self) -> None:
        for _ in range(3):  # a large state is compared only at snapshots, and only once it is known to be large
            if wait_until(lambda: set(self.balances()) == {self.cents}, 5):
                break
            self.deposit(1)
            self.take_snapshots([self.leader()])
        if not wait_until(lambda: set(self.balances()) == {self.cents}, 30):
            violation("a repair has destroyed what callers were told", f"{self.cents}, but {self.balances()}")
        counts["runs with a repair"] += "states_differ" in events


def run(request: Request) -> None:
    Deployment(request.seed).run()
