"""An in-process cluster that uses real sockets, directories and fsync."""

import dataclasses
import time
import warnings
from typing import Any
lazy import os
lazy from collections.abc import Callable, Iterable

from tests.harness import waiting
from tests.harness.cluster import Cluster, MemberState
from tests.harness.timing import STABLE
from tests.virtual_time.driver.first_group import FirstGroupStore
lazy from tests.harness.network import Network

import tenure.testing
from tenure._host.python.host_core import CAMPAIGN
from tenure._store.machine import KeyValueMachine
from tenure.config import UnsafeConfigWarning
from tenure.engine import NativeEngine, State
from tenure.errors import TenureError
from tenure.replicated import Replicated
from tenure.replicated._commands import commands_of
from tenure.replicated._machine import ReplicatedMachine
from tenure.store import Store
lazy from tenure.config import Config

CLUSTER_ID = "test"


class LocalCluster(tenure.testing.Cluster, Cluster):
    """Adapts `tenure.testing.Cluster` to the harness's `Cluster` interface.

    Attributes:
        config: the settings for subsequently started members.
        machine: the state machine factory for subsequently started members.
        machines: the state machine that each member was last started with.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        config: Config = STABLE,
        machine: Callable[[], Any] = KeyValueMachine,
        directory: str | os.PathLike[str] | None = None,
        redis: bool = False,
        groups: int = 1,
        network: Network | None = None,
        is_elected: bool = True,
        **engine_arguments: Any,
    ) -> None:
        """Start the members, and wait until all of them know their leader, which is member 1 with `STABLE`.

        Args:
            network: puts proxies between the members. The caller closes it.
            is_elected: if False, return immediately without forcing an election.
            engine_arguments: passed to each `NativeEngine`, such as `io_threads`, `redis_password` or `front_ends`.

        See `tenure.testing.Cluster` for the other arguments.
        """
        if network is not None:
            with warnings.catch_warnings(action="ignore", category=UnsafeConfigWarning):
                config = dataclasses.replace(config, tells_address=False)
        self.config, self.machine, self.network = config, machine, network
        self.machines: dict[int, Any] = {}
        self._is_elected, self._engine_arguments = is_elected, engine_arguments
        waiting.running.add(self)
        super().__init__(size, machine=machine, directory=directory, config=config, redis=redis, groups=groups)

    def _found(self) -> None:
        if self._is_elected:
            self.elect(1)
            self.follower_ids()
            if self._groups > 1:
                super()._found()

    def running(self) -> list[int]:
        return sorted(id for id, engine in self.engines.copy().items() if engine.state is not State.CLOSED)

    def start(self, id: int, **engine_arguments: Any) -> NativeEngine:
        """Start a member. `engine_arguments` override the defaults for this start only."""
        assert id not in self.running(), f"member {id} is already running"
        machine = engine_arguments.pop("state_machine", None)
        machine = self.machine() if machine is None else machine
        self.machines[id] = machine = ReplicatedMachine(machine) if commands_of(type(machine)) else machine
        usual = {
            "directory": self.directory / str(id),
            "cluster_id": CLUSTER_ID,
            "member_id": id,
            "members": self.addresses if self.network is None else self.network.seen_from(id, self.addresses),
            "config": self.config,
            "redis": self._redis,
            "groups": self._groups,
        }
        self.engines[id] = engine = NativeEngine(machine, **usual | self._engine_arguments | engine_arguments)
        if isinstance(machine, KeyValueMachine):
            self.stores[id] = Store(engine) if len(engine.groups) == 1 else FirstGroupStore(engine)
        elif isinstance(machine, ReplicatedMachine):
            self.replicas[id] = Replicated._over(engine)
        return engine

    def kill(self, id: int) -> None:
        self.stop(id, graceful=False)

    def start_all(self) -> None:
        """Start any initial members that are stopped, without forcing an election."""
        for id in sorted(self.addresses.keys() - self.running()):
            self.start(id)

    def stop_all(self, *, graceful: bool = True) -> None:
        """Stop all members, the leader last, so that none takes over. They can be started again."""
        for id in sorted(self.engines, key=lambda id: self.engines[id].state is State.LEADER):
            self.stop(id, graceful=graceful)

    def campaign(self, id: int) -> None:
        self.engines[id]._core.call(CAMPAIGN, None, 0, time.monotonic_ns() + 1_000_000_000)

    def state(self, id: int) -> MemberState | None:
        engine = self.engines[id]
        try:
            before, state_hash = engine.applied_index, getattr(self.machines[id], "state_hash", None)
            status = engine.status()
            has_lease = engine.lease_duration_ns == 0 or engine.try_lease_read() is not None
        except TenureError:
            return None
        if status.state is State.FAILED:
            return None
        is_serving = status.state is State.LEADER and has_lease and status.commit_index > 0
        return MemberState(status.term, status.leader, is_serving, status.last_index, before, state_hash)

    def leading_engine(self, *, among: Iterable[int] | None = None) -> NativeEngine:
        return self.engines[self.leader_id(among=among)]

    def following_engines(self) -> list[NativeEngine]:
        return [self.engines[id] for id in self.follower_ids()]

    def describe(self) -> str:
        """Return the members' status. pytest already captures their logs."""
        return "\n".join(f"---- member {id}: {self.engines[id].status()}" for id in self.running())

    def close(self) -> None:
        waiting.running.discard(self)
        super().close()
