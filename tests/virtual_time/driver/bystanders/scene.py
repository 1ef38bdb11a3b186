"""A healthy store without faults, in which a scenario starts contenders and times a bystander."""

import asyncio
import random
import statistics
import time
from collections.abc import Awaitable, Callable

from tests.virtual_time.driver import threads, world
from tests.virtual_time.driver.cluster import Cluster
from tests.virtual_time.driver.findings import Abandoned, counts, note, violation
from tests.virtual_time.driver.machine import Machine
from tests.virtual_time.driver.random_run import REMOTE_CLIENT_NODES
from tests.virtual_time.driver.served import GROUPS
from tests.virtual_time.driver.workloads.cross_group import key_in
from tests.virtual_time.driver.workloads.workload import WITH_SEVERAL_GROUPS
from tests.virtual_time.driver.world import MICROSECOND, wait_until

from tenure import errors

SAMPLES = 9
MAX_SLOWDOWN, TOLERANCE_S = 2, 0.005


class Scene(Cluster):
    """Three members, and a machine with `tenure.connect` if the deployment allows one."""

    def __init__(self, choices: random.Random, deployment: str) -> None:
        super().__init__(choices, deployment, voter_count=3)
        self.settings = {"snapshot_every": 10_000}
        self.read_modes = choices.choice([["lease"], ["everywhere"]])
        self.member_nodes = [1, 2, 3]
        self.members = [Machine(self, node, member_id=node) for node in self.member_nodes]
        self.remote = None if deployment == "groups" else Machine(self, REMOTE_CLIENT_NODES[0])
        self.machines = [*self.members, *filter(None, [self.remote])]
        for machine in self.members:
            self.configure(machine)

    def start_clients(self, machine: Machine) -> None:
        pass

    def start(self) -> None:
        link_us, sync_us = self.random.choice([30, 500, 2000]), self.random.choice([100, 3000])
        note(f"deployment {self.deployment}, links take {link_us} us, and syncs up to {sync_us} us")
        world.set_latencies(link_ns=link_us * MICROSECOND, sync_ns=sync_us * MICROSECOND)
        self.start_all()
        self.expect_health("at the start", 60)
        for machine in self.machines:
            threads.run_on(machine.number, wait_until, lambda machine=machine: can_write_to_all_groups(machine), 20)

    def any_machine(self) -> Machine:
        return self.random.choice(self.machines)

    def choose_groups(self) -> list[int]:
        """Return the groups of a transaction's keys, in any order."""
        sizes = [1, 2, 2, 3] if self.deployment in WITH_SEVERAL_GROUPS else [1]
        return self.random.sample(range(GROUPS), self.random.choice(sizes))

    def call(self, machine: Machine, function: Callable, *arguments):
        """Run a function on a machine, and return its result. It must not raise an error of the store."""

        def call_or_report():
            try:
                return [function(*arguments)]
            except errors.TenureError as error:
                report_failure(error)

        if (results := threads.run_on(machine.number, call_or_report, timeout_s=300)) is None:
            raise Abandoned
        return results[0]

    def repeat(self, machine: Machine, function: Callable, *arguments) -> None:
        """Call a function again and again in a new thread, until the run ends. Its calls may time out."""

        def loop() -> None:
            while True:
                try:
                    function(*arguments)
                    counts["calls of contenders"] += 1
                except (errors.Timeout, errors.OutcomeUnknown) as error:
                    note(f"a contender gets {error!r:.200}")
                    counts["calls of contenders that timed out"] += 1

        threads.spawn(machine.number, loop)

    def median_s(self, machine: Machine, function: Callable, prepare: Callable) -> float:
        """Return the median duration of `function`. `prepare` runs before each call, in the same thread."""

        def measure() -> float:
            prepare()
            began = world.seconds()
            function()
            return world.seconds() - began

        return self.call(machine, lambda: statistics.median(measure() for _ in range(SAMPLES)))

    def pause(self, seconds: float) -> None:
        """Sleep for about so long. Exact pauses could fall into step with the contenders."""
        time.sleep(seconds * self.random.uniform(1, 1.5))


def can_write_to_all_groups(machine: Machine) -> bool:
    try:
        machine.api.delete(*(key_in(group, "ready/") for group in range(GROUPS)))
        machine.api.set_many({key_in(group, "ready/"): b"" for group in range(GROUPS)})
    except errors.Refused:  # a new group must first learn which builds its members run
        return False
    return True


async def duration_s(call: Awaitable) -> float:
    began = world.seconds()
    await call
    return world.seconds() - began


async def median_of_all_s(calls: list[Awaitable]) -> float:
    """Make the calls at once, and return their median duration."""
    return statistics.median(await asyncio.gather(*map(duration_s, calls)))


def report_failure(error: BaseException) -> None:
    violation("a call fails because of contention", repr(error), subject=type(error).__name__)


def compare(bystander: str, alone_s: float, beside_s: float) -> None:
    note(details := f"{bystander} takes {1000 * alone_s:.2f} ms alone, and {1000 * beside_s:.2f} ms beside the others")
    counts["bystanders timed"] += 1
    if beside_s > MAX_SLOWDOWN * alone_s + TOLERANCE_S:
        violation("a bystander waits", details, subject=bystander)
