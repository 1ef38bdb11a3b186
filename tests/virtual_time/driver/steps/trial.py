"""Runs one procedure with one fault, and checks that the group recovers with all its data."""

import gc
import itertools
import math
import random
import time
from collections.abc import Callable

from tests.virtual_time.driver import threads, world
from tests.virtual_time.driver.calls import Call
from tests.virtual_time.driver.clients import start_thread_client
from tests.virtual_time.driver.cluster import Cluster
from tests.virtual_time.driver.findings import Abandoned, counts, note, violation
from tests.virtual_time.driver.ledger import Ledger
from tests.virtual_time.driver.steps.faults import FAILURE_CAUSES, Fault
from tests.virtual_time.driver.steps.host import Host
from tests.virtual_time.driver.workloads.replicated import Commands
from tests.virtual_time.driver.workloads.writes import Appends
from tests.virtual_time.driver.world import MILLISECOND, Step, now, wait_until

from tenure import errors

LASTING_FAULT_S = 2.5
CHOSEN_STEP = 0  # as the count of `await_disk_change`
FOREVER_S = 10_000


def cause_of_failure(group) -> str | None:
    try:
        return group.status().failure
    except errors.MemberFailed as error:  # it has been closed, and is about to be reopened
        return error.cause
    except errors.Closed, MemoryError:
        return None


class Trial(Cluster):
    """Steps are counted from `arm` until the procedure has returned and the group is healthy.

    All trials of one procedure and fault run alike until the fault strikes.
    """

    max_lag_entries = 4

    def __init__(self, seed: int, deployment: str, size: int, fault: Fault) -> None:
        super().__init__(random.Random(seed), deployment, voter_count=0)
        self.fault = fault
        self.victim: Host | None = None
        self.workload = Commands(self, failure_chance=0) if deployment == "class" else Appends(self)
        self.workloads = [self.workload]
        self.settings = {"snapshot_every": 30, "max_message_bytes": 16 << 10, "segment_bytes": 32 << 10}
        self._write_numbers = itertools.count()
        self._node_numbers = itertools.count(1)
        world.set_latencies(link_ns=0, sync_ns=3 * MILLISECOND)
        for _ in range(size):
            self.add_host()
        for host in self.members:
            self.configure(host)

    def mean_pause_s(self) -> float:
        return 0.4

    def start_clients(self, machine: Host) -> None:
        start_thread_client(machine, machine.number, self.workloads)

    def is_healthy(self) -> bool:
        is_fault_lasting = self.has_struck() and self.victim.node.countdowns[self.fault.step] > 0
        return not is_fault_lasting and super().is_healthy()

    # ---- for procedures

    def new_host(self, member_id: int | None = None) -> Host:
        """Return a machine that does not belong to the group."""
        number = next(self._node_numbers)
        return Host(self, number, member_id or number)

    def add_host(self) -> Host:
        """Return a new machine, which must be a voter in the end. It is not started."""
        host = self.new_host()
        self.machines.append(host)
        self.members.append(host)
        self.voter_count += 1
        self.configure(host)
        return host

    def start_with_data(self) -> Host:
        """Start the group and write to it. Returns a follower, or the only member."""
        self.start_all()
        self.expect_health("before the fault", 30)
        self.write(self.leader())
        return min(self.members, key=Host.is_leader)

    def write(self, host: Host, count: int = 8, size: int = 5000, until: Callable[[], bool] = bool) -> None:
        """Write `count` entries for each group. The defaults fill several log segments and snapshot chunks."""

        def write_all() -> None:
            for number in range(count * len(host.engine.groups)):
                if until():
                    return
                self._write_one(host, f"filler {number % 12}", size)

        if host.is_up:
            threads.run_on(host.number, write_all)

    def _write_one(self, host: Host, key: str, size: int) -> None:
        token = b"filler.%d;" % next(self._write_numbers)
        with Call(host, "write", 10) as call:
            if self.deployment == "class":
                self.workload.calls[token] = call
                call.value = host.api.call(Ledger.add, token, bytes(size))
            else:
                token = token.rjust(size)
                self.workload.calls[key][token] = call
                call.value = host.api.append(key, token)

    def insist(self, method: str, *arguments, at: Host | None = None, is_done: Callable | None = None) -> None:
        """Repeat an operator's call until it succeeds, or until `is_done(membership)`. By default, ask the leader."""

        def attempt() -> bool:
            if (at or self.leader() or self.members[0]).operate(method, *arguments):
                return True
            membership = self.membership() if is_done else None
            return membership is not None and is_done(membership)

        self.repeat(method, attempt)

    def repeat(self, name: str, attempt: Callable[[], object]) -> None:
        """Call `attempt` until it returns a true value."""
        for _ in range(100):
            if attempt():
                return
            time.sleep(0.5)
        violation("an operation never succeeds", self.describe(), subject=name)
        raise Abandoned

    # ---- the fault

    def arm(self, victim: Host) -> None:
        """Begin to count the victim's steps."""
        self.victim = victim
        note(f"COUNTS THE STEPS of node {victim.number}")
        if self.fault.step is Step.DISK_CHANGE:
            threads.in_background(self._crash_at_chosen_step)
        else:
            victim.node.is_fault_lasting = self.fault.is_lasting
            world.with_gil.sim_count_down_to_chosen_step(victim.number, self.fault.step)
            threads.in_background(self._end_fault)
        time.sleep(0.001)  # lets that thread start

    def disarm(self) -> None:
        self.victim.node.countdowns[self.fault.step] = 0

    def has_struck(self) -> bool:
        return self.victim is not None and self.victim.node.strikes > 0

    def _crash_at_chosen_step(self) -> None:
        world.await_disk_change(self.victim.number, CHOSEN_STEP, FOREVER_S)
        hosts = [self.victim]
        if self.fault.strikes_all_members:
            hosts += [host for host in self.members if host is not self.victim]
        for host in hosts:
            host.kill(power_cut=self.fault.is_power_cut)
        time.sleep(0.2)
        for host in hosts:
            host.node.is_off = False
            self.start_if_down(host)

    def _end_fault(self) -> None:
        wait_until(self.has_struck, FOREVER_S)
        if self.fault.is_lasting:
            time.sleep(LASTING_FAULT_S)
        self.disarm()
        note("THE FAULT HAS ENDED")

    # ---- the run

    def run(self, procedure: Callable[[Trial], None]) -> None:
        gc.disable()  # the product must not depend on a collection
        threads.in_background(self._supervise)
        procedure(self)
        self._expect_recovery("after the fault")
        time.sleep(0.2)
        if self.has_struck():
            counts["faults"] += 1
        else:
            self.disarm()
        self._expect_recovery("after the fault")
        self.calm_at = now()
        for host in self.members:
            self.write(host, count=1)
        self.calm_at = math.inf
        self._check_durability()
        self.check_and_stop()

    def _supervise(self) -> None:
        """Check why members fail. Reopen them, as a program must that does not use `tenure.open`."""
        while True:
            time.sleep(0.5)
            for host in self.members:
                if host.has_failed():
                    self.check_failed_member(host)
                    self._check_cause_of_failure(host)
                    if self.deployment != "open":
                        self.stop([host])
                        self.start_if_down(host)

    def _check_cause_of_failure(self, host: Host) -> None:
        true_causes = {None, FAILURE_CAUSES.get(self.fault.step)}
        if host.lacked_resources_at is not None:  # the procedure has filled the disk
            true_causes.add(FAILURE_CAUSES[Step.DISK_SPACE])
        for group in host.engine.groups:
            if (cause := cause_of_failure(group)) not in true_causes:
                violation("a member fails with the wrong cause", f"node {host.number}", subject=cause)

    def _expect_recovery(self, when: str) -> None:
        for host in self.members:
            self.start_if_down(host)
        self.expect_health(when, 70)

    def _check_durability(self) -> None:
        """Cut the power of all machines, to show whether their disks have everything that the members relied on."""
        for host in self.machines:
            self.stop([host])
            host.kill(power_cut=True)
        self.machines = self.members
        self.is_ending = True
        self._expect_recovery("after a later power cut")
