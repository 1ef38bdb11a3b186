"""A machine of a history, and what the driver knows about its directory."""

import contextlib
import shutil
import time
from dataclasses import dataclass

from tests.virtual_time.driver import threads, world
from tests.virtual_time.driver.findings import note
from tests.virtual_time.driver.first_group import FirstGroupStore
from tests.virtual_time.driver.world import seconds

from tenure import errors
from tenure._store.machine import KeyValueMachine
from tenure.engine import NativeEngine, State


@dataclass(eq=False)
class Disk:
    """A directory, from its creation until it is wiped."""

    path: str
    member_id: int | None = None  # the id under which it holds data; None while it is empty
    applied_index: int = 0
    last_index: int = 0
    adopted_id: int | None = None  # the id that its process has last used, even without data


class Machine:
    """One address, with a process that writes a key every two seconds while it leads.

    Attributes:
        configured_id: the id in its settings.
        is_stray: whether it was given that id by mistake.
        is_retired: whether the operator has turned it off permanently.
        keeps_volume: whether its directory survives when its supervisor restarts it.
        unreachable_until_s: when its connections will have recovered from the last cut.
        last_index_at_start: where the longest log of any machine ended when this one last started.
    """

    def __init__(self, history, number: int, configured_id: int, peers: dict[int, str], *, is_stray=False) -> None:
        self.history = history
        self.number = number
        self.node = world.nodes[number]
        self.address = f"127.0.0.{number}:7101"
        self.configured_id = configured_id
        self.peers = peers
        self.disk = Disk(f"/dev/shm/machines/{number}")
        self.wiped_ids: dict[int | None, float] = {}  # the ids whose data it has lost, and when it last ran with that
        self.is_stray = is_stray
        self.is_retired = False
        self.is_on = False
        self.keeps_volume = True
        self.engine = self.store = None
        self.first_started_s = None
        self.last_index_at_start = 0
        self.started_s = self.stopped_s = self.unreachable_until_s = 0.0

    def __repr__(self) -> str:
        return f"machine {self.number}"

    def is_leader(self) -> bool:
        return self.engine is not None and self.engine.state is State.LEADER

    def reachable_for_s(self) -> float:
        return seconds() - max(self.started_s, self.unreachable_until_s) if self.is_on else 0

    def start(self) -> None:
        if self.is_on or self.is_retired:
            return
        note(f"STARTS {self}, with id {self.configured_id} in its settings and the data of {self.disk.member_id}")
        for machine in self.history.machines:
            machine.observe()
        self.last_index_at_start = max(machine.disk.last_index for machine in self.history.machines)
        self.is_on = True
        self.node.is_off = False
        self.started_s = seconds()
        if self.first_started_s is None:
            self.first_started_s = seconds()
        threads.spawn(self.number, self._run_process)

    def _run_process(self) -> None:
        history = self.history
        engine = NativeEngine(
            KeyValueMachine(),
            directory=self.disk.path,
            cluster_id="simulated",
            member_id=self.configured_id,
            members=self.peers | {self.configured_id: self.address},
            groups=history.group_count,
            config=history.config,
        )
        self.store = FirstGroupStore(engine)
        self.engine = engine
        history.rules.on_start(self)
        while True:
            time.sleep(2)
            if self.is_leader():
                key = f"written at {world.now()}"
                with contextlib.suppress(errors.TenureError):
                    self.store.set(key, b"", timeout=2)
                    history.acknowledged_keys.append(key)

    def stop(self, *, power_cut: bool = False) -> None:
        if self.is_on:
            self.observe()
            note(f"STOPS {self}{' by a power cut' if power_cut else ''}")
            self.stopped_s = seconds()
        threads.kill(self.number, power_cut=power_cut, keep_alive=(self.engine, self.store))
        self.engine = self.store = None
        self.is_on = False
        self.node.is_off = power_cut

    def reboot(self, downtime_s: float, *, power_cut: bool = False) -> None:
        if self.is_on:
            self.stop(power_cut=power_cut)
            time.sleep(downtime_s)
            self.start()

    def retire(self, *, power_cut: bool = True) -> None:
        self.is_retired = True
        self.stop(power_cut=power_cut)

    def wipe(self) -> None:
        note(f"WIPES {self}")
        shutil.rmtree(self.disk.path, ignore_errors=True)
        self.wiped_ids[self.disk.member_id] = self.stopped_s
        self.disk = Disk(self.disk.path)

    def limit_incoming_rate(self, bytes_per_s: int) -> None:
        """0 removes the limit."""
        for sender in range(world.NODES):
            if sender != self.number:
                world.links[sender][self.number].bytes_per_s = bytes_per_s

    def observe(self) -> None:
        """Bring `disk` up to date."""
        engine = self.engine
        if engine is None:
            return
        self.disk.adopted_id = engine.member_id
        self.disk.last_index = engine._core.gauges()["last_index"]
        if engine.applied_index > self.disk.applied_index:
            self.disk.applied_index = engine.applied_index
            self.disk.member_id = engine.member_id
            self.history.rules.on_progress(self)

    def call(self, function):
        """Run `function(engine, store)` in this machine's process. Returns None if that fails."""

        def run(engine, store):
            try:
                return function(engine, store)
            except errors.TenureError as error:
                note(f"the call has failed: {error!r}")
                return None

        return threads.run_on(self.number, run, self.engine, self.store) if self.engine else None

    def notices(self) -> dict[str, tuple[int, ...]]:
        """Map the code of each of the member's notices to the members that it concerns."""
        notices = self.call(lambda engine, _: engine.status().notices) or ()
        members_by_code = {}
        for notice in notices:
            members_by_code[notice.code] = members_by_code.get(notice.code, ()) + tuple(notice.members)
        return members_by_code
