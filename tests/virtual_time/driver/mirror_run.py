"""The search "mirrors". Copies and settings follow three groups through failovers, and through a restore of all groups.

The restore goes back in time, so the cursors that clients have saved, and the watches that outlive it, must not go on.
"""

import io
import shutil
import time
from pathlib import Path

from tests.virtual_time.driver import threads
from tests.virtual_time.driver.faults import commits, network, operations, processes
from tests.virtual_time.driver.findings import counts, note
from tests.virtual_time.driver.random_run import RandomRun
from tests.virtual_time.driver.request import Request
from tests.virtual_time.driver.served import GROUPS, member_id_of, settings_of
from tests.virtual_time.driver.workloads import mirrors
from tests.virtual_time.driver.workloads.workload import WITH_SEVERAL_GROUPS, Workload
from tests.virtual_time.driver.world import wait_until

from tenure.migration import backup

WORKLOADS = (mirrors.Mirrors, mirrors.Triplets)
FAULTS = (
    processes.kill,
    processes.power_cut,
    processes.restart,
    network.isolate,
    network.reset_connections,
    operations.transfer_leadership,
    commits.interrupt_commit,
)


class MirrorRun(RandomRun):
    """Even seeds have all groups in one engine, and odd ones behind connections. Every other pair has a restore."""

    calm_s = 0

    def __init__(self, request: Request) -> None:
        deployments = request.narrow(WITH_SEVERAL_GROUPS)
        super().__init__(request, deployments[request.seed % len(deployments)], voter_count=3)
        self.is_gentle, self.longest_fault_s, self.busy_pause_s = False, 2, 0.15

    def _choose_workloads(self) -> None:
        self.workloads: list[Workload] = [kind(self) for kind in self.request.narrow(WORKLOADS)]

    def _choose_faults(self) -> None:
        self.faults = list(FAULTS)

    def mean_pause_s(self) -> float:
        """Clients rest while a fault lasts, and until the group has recovered."""
        return 3 if self.is_healed else 0.5 if self.active_faults else self.busy_pause_s

    def _disturb(self) -> None:
        wait_until(lambda: counts["changes mirrored"] or counts["changes of triplets"], 20)
        has_faults = self.request.faults != "none"
        files = self._back_up() if has_faults and self.request.seed // 2 % 2 else []
        for number in range(2 if files else 3):
            time.sleep(1)
            if has_faults:
                self._inject_fault(number)
        wait_until(lambda: not self.active_faults, 15)
        time.sleep(1)
        if files and wait_until(lambda: not self.active_faults, 200):
            self._restore(files)
            time.sleep(3)

    def _back_up(self) -> list[bytes]:
        """Return a backup of each engine of a machine. They are of one instant, because the clients are resting."""
        steps = [workload.step for workload in self.workloads]
        for workload in self.workloads:
            workload.step = lambda client: client.sleep(1)
        wait_until(lambda: not any(machine.calls for machine in self.machines), 60)
        time.sleep(3)  # for a commit whose client has given up
        machine = self.random.choice(self.members)
        engines = machine.engine.groups if self.deployment == "served" else [machine.engine]

        def save(engine) -> bytes:
            backup.take_backup(engine, 10).write(content := io.BytesIO())
            return content.getvalue()

        files = [threads.run_on(machine.number, save, engine) for engine in engines]
        for workload, step in zip(self.workloads, steps, strict=True):
            workload.step = step
        return files

    def _restore(self, files: list[bytes]) -> None:
        note("RESTORES ALL GROUPS")
        for machine in self.members:
            machine.kill()
        for machine in self.members:
            threads.run_on(machine.number, self._restore_on, machine, files)
        self.start_all()
        counts["restores"] += 1

    def _restore_on(self, machine, files: list[bytes]) -> None:
        for group, content in enumerate(files):
            (file := Path(f"/dev/shm/{machine.number}-{group}.backup")).write_bytes(content)
            is_served = len(files) == GROUPS
            directory = settings_of(machine, group).directory if is_served else Path(machine.directory)
            ids = {node: member_id_of(group, node) if is_served else node for node in self.member_nodes}
            shutil.rmtree(directory)
            backup.restore(file, directory, cluster=None, member_id=ids[machine.number], voters=list(ids.values()))


def run(request: Request) -> None:
    request.check_names([*WITH_SEVERAL_GROUPS, *WORKLOADS])
    MirrorRun(request).run()
