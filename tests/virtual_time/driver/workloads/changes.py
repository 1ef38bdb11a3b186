"""Workloads that follow changes to keys."""

import time
from dataclasses import dataclass

from tests.virtual_time.driver.findings import counts, violation
from tests.virtual_time.driver.threads import spawn
from tests.virtual_time.driver.workloads.workload import WITH_ONE_GROUP, Workload
from tests.virtual_time.driver.world import SECOND, now

from tenure import errors


class Watches(Workload):
    """A watch yields every change once and in order, and versions are the same on all machines."""

    deployments = WITH_ONE_GROUP

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.acknowledged = 0
        self.versions = {}  # by value

    async def step(self, client) -> None:
        call = await client.call("increment", "watched/counter")
        if call.ok:
            self.acknowledged = max(self.acknowledged, call.value)

    def prepare(self, machine) -> None:
        spawn(machine.number, Watcher(self, machine).run)


class Watcher:
    """Follows the counter on one machine, and resumes after errors."""

    def __init__(self, workload: Watches, machine) -> None:
        self.workload = workload
        self.machine = machine
        self.api = machine.api
        self.previous = None  # the last change

    def run(self) -> None:
        while self.machine.wants_calls():
            try:
                with self.api.watch("watched/", after=self.previous.place if self.previous else None) as changes:
                    while self.machine.wants_calls():
                        self.await_change(changes)
            except errors.Compacted:
                self.previous = None
                counts["watches that fell behind"] += 1
            except errors.Closed, errors.MemberFailed, errors.Overloaded, errors.Timeout, MemoryError:
                time.sleep(0.5)

    def await_change(self, changes) -> None:
        acknowledged, began = self.workload.acknowledged, now()
        last_value = int(self.previous.value) if self.previous else None
        try:
            change = changes.next(timeout=5)
        except errors.Timeout:
            if last_value is not None and last_value < acknowledged and began > self.workload.cluster.calm_at:
                violation("a watch is stuck", f"node {self.machine.number} is at {last_value} of {acknowledged}")
            return
        if last_value is not None and int(change.value) != last_value + 1:
            violation("a watch skips or repeats a change", f"{change} after {last_value}")
        if self.workload.versions.setdefault(change.value, change.version) != change.version:
            violation("a change has different versions", change)
        self.previous = change
        counts["changes watched"] += 1


@dataclass(frozen=True)
class Flags:
    counter: int = 0


class Settings(Workload):
    """Live settings never return to an older value, and are current once the faults have ended."""

    deployments = WITH_ONE_GROUP
    MAX_DELAY = 4 * SECOND

    def __init__(self, cluster) -> None:
        super().__init__(cluster)
        self.acknowledged = []  # pairs of a time and a value

    def prepare(self, machine) -> None:
        machine.flags = machine.api.settings("flags/", Flags)

    async def step(self, client) -> None:
        if client.random.random() < 0.3:
            call = await client.call("increment", "flags/counter")
            if call.ok:
                self.acknowledged.append((now(), call.value))
        began = now()
        try:
            shown = client.machine.flags.counter
        except errors.Timeout:  # the node has not reached the group since it started
            shown = 0
        if shown < client.memory.get("setting", 0):
            violation("a setting went back", f"{shown} after {client.memory['setting']}")
        client.memory["setting"] = shown
        required = max((value for at, value in self.acknowledged if at < began - self.MAX_DELAY), default=0)
        if shown < required and began > self.cluster.calm_at and client.machine.is_up:
            violation("a setting stays stale", f"node {client.machine.number}: {shown} < {required}")
