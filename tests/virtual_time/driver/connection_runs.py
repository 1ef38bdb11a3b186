"""The searches "pins" and "leases", in which clients of `tenure.connect` read beside writes, expiries and faults."""

import time

from tests.virtual_time.driver import world
from tests.virtual_time.driver.faults import clocks, network, operations, processes
from tests.virtual_time.driver.findings import counts
from tests.virtual_time.driver.machine import Machine
from tests.virtual_time.driver.random_run import REMOTE_CLIENT_NODES, RandomRun
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.workloads.leases import PREFIXES, LeasedCounters
from tests.virtual_time.driver.workloads.pins import PinnedReaders
from tests.virtual_time.driver.world import MILLISECOND

from tenure._api import pins, read_ahead
from tenure.engine._notices.store_usage import pin_counts

DEPLOYMENTS = ("open", "engine", "served")
FAULTS = (
    processes.kill,
    processes.restart,
    network.isolate,
    network.reset_connections,
    clocks.pause,
    operations.transfer_leadership,
    operations.take_snapshot,
)


class ConnectionRun(RandomRun):
    """A short run of three members and two remote clients. Consecutive seeds go through the deployments."""

    calm_s = 2
    fault_count = 4

    def __init__(self, request: Request) -> None:
        deployments = request.narrow(DEPLOYMENTS)
        super().__init__(request, deployments[request.seed % len(deployments)], voter_count=3)
        self.is_gentle, self.longest_fault_s, self.busy_pause_s = False, 2, 0.15

    def _choose_faults(self) -> None:
        self.faults = list(FAULTS)

    def _create_machines(self) -> None:
        super()._create_machines()
        self.machines = self.members + [Machine(self, node) for node in REMOTE_CLIENT_NODES]

    def mean_pause_s(self) -> float:
        """Clients rest until the group has recovered."""
        return 3 if self.is_healed else self.busy_pause_s

    def _disturb(self) -> None:
        time.sleep(3)
        for number in range(self.fault_count):
            time.sleep(self.random.uniform(0.2, 2))
            if self.request.faults != "none":
                self._inject_fault(number)


class PinRun(ConnectionRun):
    """Listings have small pages, and in every other run the members have little memory for pins."""

    def _choose_workloads(self) -> None:
        self.workloads = [PinnedReaders(self)]
        read_ahead.FULL_PAGE, read_ahead.READ_AHEAD_BYTES = 3, self.random.choice([1, 1 << 20])
        pins.LONG_LISTING = read_ahead.Scan.durations = pins.Durations(pins.NOT_NEEDED, pins.FOR_PAGE, pins.FOR_PAGE)

    def _choose_settings(self) -> None:
        super()._choose_settings()
        if self.request.seed % 2:
            self.settings["max_memory_bytes"] = 1 << 20

    def is_time_exact(self) -> bool:
        """Whether all members know the group's time to within a few milliseconds."""
        is_steady = all(node.clock_rate == 1 and not node.descheduled_ns for node in world.nodes)
        return is_steady and not counts["faults"] and world.links[1][2].delay_ns < MILLISECOND

    def _heal(self) -> None:
        engines = [group for machine in self.members if machine.is_up for group in machine.engine.groups]
        counts["pins dropped early"] += pin_counts(engine.state_machine for engine in engines)["dropped"]
        super()._heal()


class LeaseRun(ConnectionRun):
    """In two runs of three, the clients' clocks are as slow as they may be, and the members' as fast."""

    read_mostly = PREFIXES
    fault_count = 8

    def _choose_workloads(self) -> None:
        self.workloads = [LeasedCounters(self)]

    def _choose_faults(self) -> None:
        self.faults = [*FAULTS, operations.transfer_leadership, processes.restart]

    def _choose_hardware(self) -> None:
        super()._choose_hardware()
        if self.request.seed // len(DEPLOYMENTS) % 3 < 2:
            for number, node in enumerate(world.nodes[1:], 1):
                node.clock_rate = 7 / 8 if number in REMOTE_CLIENT_NODES else 9 / 8


def run_leases(request: Request) -> None:
    request.check_names(list(DEPLOYMENTS))
    LeaseRun(request).run()


def run_pins(request: Request) -> None:
    request.check_names(list(DEPLOYMENTS))
    PinRun(request).run()
