"""The state of one history, and the operator's means."""

import random
import time

from tests.virtual_time.driver import threads, world
from tests.virtual_time.driver.replacements.machine import Machine
from tests.virtual_time.driver.replacements.membership_log import MembershipLog
from tests.virtual_time.driver.replacements.rules import Rules
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.world import MICROSECOND, seconds, wait_until

import tenure

BALLAST_SIZES = [6000] * 20


class History:
    """A group with its machines. `operators_learners` are the learners that were not added as successors."""

    def __init__(self, request: Request) -> None:
        self.request = request
        self.random = random.Random(request.seed)
        pick = self.random.choice
        size = pick([3, 3, 3, 3, 5])
        self.group_count = pick([1, 1, 1, 2])
        self.config = tenure.Config(
            snapshot_every=pick([30, 10_000]), max_message_bytes=16 << 10, segment_bytes=128 << 10, tick_s=0.05
        )
        world.state.max_wake_delay_ns = 50 * MICROSECOND
        world.state.socket_buffer_bytes = 16 << 10
        world.state.packet_bytes = 4096
        world.set_latencies(link_ns=pick([100, 2000]) * MICROSECOND, sync_ns=pick([100, 10_000]) * MICROSECOND)

        peers = {id: f"127.0.0.{id}:7101" for id in range(1, size + 1)}
        self.machines = [Machine(self, id, id, peers) for id in peers]
        self.rules = Rules(self)
        self.log = MembershipLog(list(peers), self.rules.on_membership_change)
        self.operators_learners: set[int] = set()
        self.acknowledged_keys: list[str] = []
        self.has_begun = False
        self._active_faults = 0

    def found_group(self) -> None:
        threads.in_background(self._observe_forever)
        for machine in self.machines:
            machine.start()
        assert wait_until(self.leader, 30)
        self.write_ballast(BALLAST_SIZES)
        time.sleep(2.5)
        self.has_begun = True

    def _observe_forever(self) -> None:
        while True:
            time.sleep(1)
            for machine in self.machines:
                machine.observe()
            self.rules.note_reservations()

    # ---- observing

    def leader(self) -> Machine | None:
        return next((machine for machine in self.machines if machine.is_leader()), None)

    def members(self) -> list[int]:
        return self.log.voters + self.log.learners

    def successors(self) -> set[int]:
        return set(self.log.learners) - self.operators_learners

    def running_machines(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.is_on]

    def holder_of(self, id: int | None) -> Machine | None:
        """Return the running machine that has the most data under this id."""
        holders = [
            machine
            for machine in self.machines
            if machine.engine is not None and machine.disk.member_id == id == machine.engine.member_id
        ]
        return max(holders, key=lambda machine: machine.disk.applied_index, default=None)

    def wiped_holders_of(self, id: int) -> list[Machine]:
        return [machine for machine in self.machines if id in machine.wiped_ids]

    # ---- acting

    def at_leader(self, function) -> None:
        """Run `function(engine, store)` on the leader, if there is one. It may fail."""
        if leader := self.leader():
            leader.call(function)

    def write_ballast(self, sizes: list[int]) -> None:
        def write(_, store) -> None:
            for number, size in enumerate(sizes):
                store.set(f"ballast {number}", random.randbytes(size), timeout=2)

        self.at_leader(write)

    def add_machine(self, id: int, choices: random.Random, *, is_stray: bool = False) -> Machine:
        """Return an empty machine whose settings list the current voters. It is not started."""
        peers = {
            machine.disk.member_id: machine.address
            for machine in self.machines
            if machine.disk.member_id in self.log.voters and not machine.is_stray
        }
        machine = Machine(self, len(self.machines) + 1, id, peers, is_stray=is_stray)
        self.machines.append(machine)
        self.maybe_slow_down(machine, choices)
        return machine

    def maybe_slow_down(self, machine: Machine, choices: random.Random) -> None:
        machine.limit_incoming_rate(choices.choice([0, 0, 15_000, 5_000]))  # the ballast then takes 8 or 24 seconds

    def deploy(self, machine: Machine, choices: random.Random) -> None:
        """Start a machine. Some services exit unless they can read within seconds, and some of those have no volume."""
        startup_timeout_s = choices.choice([None, None, None, 3, 4.5])
        machine.keeps_volume = choices.random() < 0.6 or startup_timeout_s is None
        machine.start()
        if startup_timeout_s is not None:
            machine.limit_incoming_rate(0)
            threads.in_background(self._restart_until_member, machine, startup_timeout_s)

    def _restart_until_member(self, machine: Machine, timeout_s: float) -> None:
        while not machine.is_retired:
            time.sleep(timeout_s)
            machine.observe()
            if machine.disk.member_id in self.members():
                return
            if machine.is_on and seconds() - machine.started_s >= timeout_s:
                machine.stop()
                if not machine.keeps_volume:
                    machine.wipe()
                time.sleep(1)
                machine.start()

    def start_fault(self, function, *arguments, **options) -> None:
        """Run a function in the background. `end_faults` waits for it."""

        def run() -> None:
            function(*arguments, **options)
            self._active_faults -= 1

        self._active_faults += 1
        threads.in_background(run)

    def end_faults(self) -> None:
        assert wait_until(lambda: not self._active_faults, 200)
        for machine in self.machines:
            machine.limit_incoming_rate(0)

    def tidy_up(self) -> None:
        """Turn off the machines that are not members, and accept the strays that are."""
        for machine in self.machines:
            id = machine.disk.member_id
            if id not in self.members() or machine is not self.holder_of(id):
                machine.retire(power_cut=False)
            machine.is_stray = False
        self.rules.forget_rivals()
        time.sleep(3)
