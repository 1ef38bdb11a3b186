"""The search "random". A seed chooses a deployment, workloads and faults. The run then heals everything, and checks."""

import contextlib
import math
import random
import time

from tests.virtual_time.driver import faults, threads, workloads, world
from tests.virtual_time.driver.calls import GRACE_S, Call
from tests.virtual_time.driver.clients import start_task_clients, start_thread_client
from tests.virtual_time.driver.cluster import DEPLOYMENTS, Cluster
from tests.virtual_time.driver.faults.choices import Choices
from tests.virtual_time.driver.findings import Abandoned, all_stacks, counts, note, violation
from tests.virtual_time.driver.machine import Machine
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.world import MICROSECOND, MILLISECOND, SECOND, now, wait_until

from tenure import errors
from tenure.engine._machines.checkpoints import Checkpoints

# The founders are the nodes from 1 to 5. Each membership change can use one further node of each kind.
MAX_MEMBERSHIP_CHANGES = 3
NEW_MEMBER_NODES = (7, 8, 9)
STRAY_NODES = (10, 11, 12)
REMOTE_CLIENT_NODES = (14, 15)


class RandomRun(Cluster):
    """A *gentle* run strikes one machine at a time, and calls on the other machines must then succeed."""

    calm_s = 6  # how long the clients go on once all calls must succeed

    def __init__(self, request: Request, deployment: str = "", voter_count: int = 0) -> None:
        choices = random.Random(request.seed)
        pick = choices.choice
        deployment = deployment or pick(request.narrow(["open"] * 4 + list(DEPLOYMENTS)))
        voter_count = voter_count or pick([3] * 7 + [5, 5, 4, 2, 1])
        super().__init__(choices, deployment, min(voter_count, 3) if deployment == "served" else voter_count)
        self.request = request
        self.is_gentle = self.voter_count > 2 and pick([False, False, True])
        self.longest_fault_s = pick([3, 12, 12, 25])
        self.cancel_chance = pick([0, 0, 0.2])
        self.busy_pause_s = pick([0.05, 0.15, 0.3]) * (2 if deployment == "class" else 1)
        self.is_healed = False
        self.active_faults = 0
        self.last_fault_at = 0
        self.membership_changes = 0
        self._choose_workloads()
        self._choose_faults()
        self._choose_settings()
        self._choose_hardware()
        self._thin_out_checkpoints()
        self._create_machines()

    def _sample(self, population, sizes: list[int]) -> list:
        population = self.request.narrow(population)
        return self.random.sample(population, min(len(population), self.random.choice(sizes)))

    def _choose_workloads(self) -> None:
        usable = [kind for kind in workloads.ALL if self.deployment in kind.deployments]
        self.workloads = [kind(self) for kind in self._sample(usable, [1, 2, 3, 5])]
        names = [type(workload).__name__ for workload in self.workloads]
        note(f"deployment {self.deployment}, {self.voter_count} voters, workloads {names}, gentle: {self.is_gentle}")

    def _choose_faults(self) -> None:
        self.faults = self._sample(faults.ALL, [2, 4, 8, len(faults.ALL)])
        if self.is_gentle:
            gentle = [fault for fault in self.faults if fault not in faults.AFFECTING_OTHERS]
            self.faults = gentle or [faults.processes.restart]

    def _choose_settings(self) -> None:
        pick = self.random.choice
        message_bytes = pick([16 << 10, 64 << 10])
        self.settings = {
            "snapshot_every": pick([10, 40, 200, 10_000]),
            "max_message_bytes": message_bytes,
            "segment_bytes": message_bytes * pick([2, 8]),
            "max_inflight_messages": pick([2, 256, 256]),
            "max_snapshot_hold_bytes": pick([20_000, 256 << 20]),
        }
        if self.random.random() < 0.2:
            self.settings["secret"] = "0123456789abcdef" * 4
        self.read_modes = pick([["lease"], ["lease"], ["everywhere"], ["lease", "everywhere", "read_index"]])
        note(f"settings {self.settings}, reads {self.read_modes}")

    def _choose_hardware(self) -> None:
        pick, state = self.random.choice, world.state
        state.max_call_ns = pick([200, 200, 3000])
        state.max_wake_delay_ns = pick([5, 50, 300]) * MICROSECOND
        state.deschedules_per_million_calls = pick([0, 30, 300])
        state.max_deschedule_ns = pick([2, 50, 50 if self.is_gentle else 500]) * MILLISECOND
        state.socket_buffer_bytes = pick([16 << 10, 1 << 20])
        state.packet_bytes = pick([300, 1448, 1 << 16])
        link_ns = pick([30, 500, 15_000]) * MICROSECOND
        sync_ns = pick([100, 3000, 40_000]) * MICROSECOND
        world.set_latencies(link_ns=link_ns, sync_ns=sync_ns)
        if self.deployment == "served":
            # Over connections, one transfer between groups takes dozens of messages, and a few may queue before it.
            self.sufficient_timeout_s = max(self.sufficient_timeout_s, 200 * link_ns / SECOND)
        drift = pick([0, 0, 0.1])
        for node in world.nodes[1:]:
            node.clock_rate = 1 + pick([-drift, 0, drift])
            node.clock_offset = self.random.randrange(5 * SECOND, 10**6 * SECOND)
            node.wall_clock_offset -= node.clock_offset
        if is_preempting := pick([False, False, True]):
            threads.start_preempting(allocations=3000)
        note(
            f"links take {link_ns / MILLISECOND} ms, syncs up to {sync_ns / MILLISECOND} ms, clocks drift by {drift}, "
            f"{state.deschedules_per_million_calls} of a million calls stall for up to "
            f"{state.max_deschedule_ns / MILLISECOND} ms, Python is preempted: {is_preempting}"
        )

    def _thin_out_checkpoints(self) -> None:
        """Simulated processor time is so cheap that a replicated class would otherwise never replay a call."""
        choices, renew = self.choices_for("checkpoints"), Checkpoints.renew
        chance = choices.choice([0, 0.02, 0.1])
        Checkpoints.renew = lambda *arguments: renew(*arguments) if choices.random() < chance else None

    def _create_machines(self) -> None:
        self.member_nodes = list(range(1, self.voter_count + 1))
        self.members = [Machine(self, node, member_id=node) for node in self.member_nodes]
        self.machines = list(self.members)
        for machine in self.members:
            self.configure(machine)
        if self.deployment != "served" and not faults.USING_NEW_MACHINES.isdisjoint(self.faults):
            self.member_nodes += NEW_MEMBER_NODES
        if self.deployment in ("open", "engine", "served"):
            self.machines += [Machine(self, node) for node in REMOTE_CLIENT_NODES[: self.random.choice([0, 1, 2])]]

    # ---- clients

    def mean_pause_s(self) -> float:
        """Clients hurry around each fault, and rest while the group recovers. That saves processor time."""
        if self.is_healed and now() < self.calm_at:
            return 3
        if now() < self.last_fault_at + SECOND // 4:
            return self.busy_pause_s / 10
        return self.busy_pause_s * (2 if self.is_gentle else 1)

    def start_clients(self, machine: Machine) -> None:
        if machine not in self.machines:
            return
        choices = random.Random(f"{self.request.seed} {machine.number} {machine.node.process}")
        task_workloads = [workload for workload in self.workloads if not workload.needs_thread]
        with contextlib.suppress(errors.Closed, errors.MemberFailed, errors.Overloaded, MemoryError):
            for workload in self.workloads:
                workload.prepare(machine)
            for _ in range(choices.choice([1, 2])):
                start_thread_client(machine, choices.getrandbits(60), self.workloads)
            if task_workloads:
                seeds = [choices.getrandbits(60) for _ in range(choices.choice([0, 1, 3]))]
                start_task_clients(machine, seeds, task_workloads)

    def check_failed_call(self, call: Call) -> None:
        super().check_failed_call(call)
        is_unaffected = call.machine.is_up and call.began > call.machine.affected_until
        if self.is_gentle and is_unaffected and call.timeout >= 10:
            violation("a call fails because of another machine's fault", call.error, subject=type(call.error).__name__)

    # ---- for faults

    def choices_for(self, purpose: object) -> Choices:
        """Each fault has its own generator, so that leaving one out does not change the others."""
        return Choices(f"{self.request.seed} {purpose}", self.longest_fault_s)

    def excuse(self, machine: Machine, seconds: float) -> None:
        """Allow a machine's calls to fail for a while, even in a gentle run."""
        machine.affected_until = max(machine.affected_until, now() + seconds * SECOND)

    def start_fault(self, fault, victim: Machine, choices: Choices) -> None:
        def run_fault() -> None:
            fault(self, victim, choices)
            note(f"{fault.__name__} {victim.number} ends")
            victim.affected_until = now() + (40 if victim.may_fail() else 15) * SECOND
            self.active_faults -= 1

        victim.affected_until = math.inf
        self.active_faults += 1
        counts["faults"] += 1
        threads.in_background(run_fault)

    def begin_membership_change(self):
        """Return the membership if it may change now. One change at a time ensures that a majority keeps its data."""
        membership = self.complete_membership()
        if membership is None or self.membership_changes == MAX_MEMBERSHIP_CHANGES or self.deployment == "served":
            return None
        self.membership_changes += 1
        self.voters_before_change = membership.voters
        return membership

    def add_member(self, *, moved_from: Machine | None = None) -> Machine:
        member_id = moved_from.member_id if moved_from else 100 * self.membership_changes
        machine = Machine(self, NEW_MEMBER_NODES[self.membership_changes - 1], member_id)
        if moved_from:
            machine.directory = moved_from.directory
        self.machines.append(machine)
        self.members.append(machine)
        self.configure(machine)
        self.excuse(machine, 25)
        machine.start()
        return machine

    def add_stray(self, original: Machine) -> Machine:
        """Start an empty machine with the id of a member."""
        stray = Machine(self, STRAY_NODES[self.membership_changes - 1], original.member_id)
        stray.peers = original.peers | {stray.member_id: stray.address}
        stray.config = original.config
        stray.start()
        return stray

    def retire(self, machine: Machine) -> None:
        machine.kill(power_cut=True)
        machine.node.is_off = self.random.random() < 0.5  # otherwise its address refuses connections
        self.members.remove(machine)
        self.machines.remove(machine)

    # ---- the run

    def run(self) -> None:
        threads.in_background(self._supervise)
        self.start_all()
        self._disturb()
        self._heal()
        self.calm_at = now() + 14 * SECOND  # calls that began before then may have met a stale connection
        time.sleep(14 + self.calm_s)
        self.is_ending = True
        wait_until(lambda: not any(machine.client_count for machine in self.machines), 60)
        self.check_and_stop()

    def _supervise(self) -> None:
        """Report calls that hang. Restart failed members, unless they reopen by themselves."""
        while True:
            time.sleep(1)
            for machine in list(self.machines):
                for call in list(machine.calls):
                    if call.elapsed_s() > call.timeout + GRACE_S + 20:
                        violation("a call never ends", f"node {machine.number}\n{all_stacks()}", subject=call.kind)
                if machine.has_failed():
                    self.check_failed_member(machine)
                    if self.deployment != "open":
                        machine.kill()
                        self.start_if_down(machine)

    def _disturb(self) -> None:
        if self.random.random() < 0.3 and self.request.faults != "none":
            faults.processes.maybe_interrupt(self, self.random.choice(self.members), self.choices_for("founding"))
        time.sleep(self.random.choice([0.5, 3, 3]))
        if self.request.faults != "none":
            self._inject_faults()

    def _inject_faults(self) -> None:
        mean_gap_s = self.random.choice([0.7, 2, 4])
        count = 5 if self.is_gentle else self.random.choice([5, 12, 20])
        gaps_s = [self.random.expovariate(1 / mean_gap_s) for _ in range(count)]
        for number, gap_s in enumerate(gaps_s):
            if self.is_gentle:
                wait_until(lambda: not self.active_faults and self.is_healthy(), 200)
                time.sleep(2)
            self.last_fault_at = now()
            time.sleep(0.15)  # the clients begin to hurry first
            if self.request.keeps_fault(number):
                self._inject_fault(number)
            time.sleep(gap_s)

    def _inject_fault(self, number: int) -> None:
        choices = self.choices_for(f"fault {number}")
        fault = choices.choice(self.faults)
        victim = choices.choice(self.machines if fault in faults.ALSO_FOR_CLIENTS else self.members)
        if choices.random() < 0.5:
            victim = self.leader() or victim
        note(f"FAULT {number}: {fault.__name__} {victim.number}{' (the leader)' if victim.is_leader() else ''}")
        self.start_fault(fault, victim, choices)

    def _heal(self) -> None:
        wait_until(lambda: not self.active_faults, 15)
        self.is_healed = True
        if not wait_until(lambda: not self.active_faults, 200):
            violation("a membership change or a restart never ends", self.describe())
            raise Abandoned
        self.start_all()
        note("THE FAULTS HAVE ENDED")
        time.sleep(8)
        self.expect_health("after the faults", 150)


def run(request: Request) -> None:
    request.check_names([*DEPLOYMENTS, *workloads.ALL, *faults.ALL])
    RandomRun(request).run()
