"""`Cluster`: several members of one group in this process, with real sockets, logs and disk syncs.

The members behave as in production, except that they start faster: the first member campaigns as soon as it can reach
the others, without waiting for an election timeout. A leader that is stopped gracefully transfers leadership
immediately. If the leader is stopped abruptly, the others wait for its lease to expire before electing a new one.
"""

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Self
lazy import os
lazy from collections.abc import Callable, Iterator, Mapping

from tenure._host.python.host_core import CAMPAIGN, CUT_OFF
from tenure._process.clock import monotonic_ns, monotonic_s
from tenure._store.machine import KeyValueMachine
from tenure.config import timeout_seconds
from tenure.engine import NativeEngine, State
from tenure.engine._directory.paths import has_member_files, resolve_directory
from tenure.engine._network.ports import reserved_ports
from tenure.engine._runtime.outcome import Call
from tenure.errors import Closed, InvalidArgument, Timeout
from tenure.replicated import Replicated
from tenure.replicated._commands import commands_of
from tenure.replicated._machine import ReplicatedMachine
from tenure.store import Store
from tenure.testing._sharded import ShardedStore
lazy from tenure.config import Config, Duration

__all__ = ["Cluster"]

POLL_S = 0.005
CAMPAIGN_RETRY_S = 0.1


class Cluster:
    """An in-process cluster for tests, with member ids starting at 1. Use it as a context manager, or call `close`.

    Attributes:
        directory: the parent of the members' data directories.
        addresses: the members' peer addresses, by id.
        engines: the running members, by id.
        stores: each running member's key-value store, by id. It covers all groups.
        replicas: each running member's `Replicated` object, by id. Empty unless `machine` is a class with `@command`
            methods.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        machine: Callable[[], object] = KeyValueMachine,
        directory: str | os.PathLike[str] | None = None,
        config: Config | None = None,
        redis: bool = False,
        groups: int = 1,
    ) -> None:
        """Start `size` members and wait for a leader to be elected.

        Args:
            size: the number of members.
            machine: a factory for each member's state machine, which is then available as `engines[id].state_machine`.
                You can also pass a class written for `Replicated`, and use it through `replicas[id]`.
            directory: the parent of the members' data directories. Defaults to a temporary one that `close` removes.
            config: the configuration to use for all members.
            redis: whether each member accepts connections from Redis clients and `tenure.connect`. The address is
                `engines[id].redis_address`.
            groups: the number of Raft groups that each member runs, available as `engines[id].groups`. Member 1
                initially leads all of them.
        """
        if size < 1:
            raise InvalidArgument("size: a cluster must have at least one member", field="size")
        self._temporary: tempfile.TemporaryDirectory[str] | None = None
        if directory is None:
            self._temporary = tempfile.TemporaryDirectory(prefix="tenure-")
            directory = self._temporary.name
        self.directory = Path(resolve_directory(directory, in_use=lambda parent: has_member_files(parent / "1")))
        self._machine = machine
        self._config = config
        self._redis = "127.0.0.1:0" if redis else None
        self._groups = groups
        self._reservation = ExitStack()
        self._isolated: list[int] = []  # a member appears once for each block that isolates it
        self.addresses: Mapping[int, str] = {}
        self.engines: dict[int, NativeEngine] = {}
        self.stores: dict[int, Store] = {}
        self.replicas: dict[int, Replicated[Any]] = {}
        try:
            self._open(size)
            self._found()
        except BaseException:
            self.close()
            raise

    def _open(self, size: int) -> None:
        ports = self._reservation.enter_context(reserved_ports(size))
        self.addresses = {id: f"127.0.0.1:{port}" for id, port in enumerate(ports, 1)}
        with ThreadPoolExecutor(size) as pool:  # start in parallel, since startup is mostly disk I/O
            list(pool.map(self.start, self.addresses))

    def _found(self) -> None:
        """Make the first member campaign immediately, and retry until every group has committed an entry.

        Winning the election is not enough: until its first entry is stored, no other member could replace the leader.
        """
        first = self.engines[1]
        until = monotonic_s() + first.config.call_timeout_s
        campaign_at, pause_s = 0.0, CAMPAIGN_RETRY_S
        while not all(group.leader is not None and group.status().commit_index for group in first.groups):
            waiting = [group for group in first.groups if group.leader is None]
            now = monotonic_s()
            if now > until:
                raise Timeout("no leader was elected in time" if waiting else "the first entry was not stored in time")
            if waiting and now >= campaign_at:
                if any(group.state is State.CANDIDATE for group in waiting):
                    pause_s *= 2  # back off: a new campaign discards votes that are still being written to disk
                for group in waiting:
                    group._core.call(CAMPAIGN, None, 0, monotonic_ns() + round(CAMPAIGN_RETRY_S * 1e9))
                campaign_at = now + pause_s
            time.sleep(POLL_S)
        self.wait_for_leader()

    def start(self, id: int, *, machine: Callable[[], object] | None = None) -> NativeEngine:
        """Start a member, or restart a stopped one from its data directory, and return its engine.

        Args:
            id: the member's id, from 1 to the cluster's size.
            machine: a state machine factory to use instead of the cluster's, for example to test an upgrade.

        Raises:
            InvalidArgument: the member is already running.
        """
        if id in self.engines:
            raise InvalidArgument(f"id: member {id} is already running", field="id")
        instance: Any = (self._machine if machine is None else machine)()
        engine = NativeEngine(
            ReplicatedMachine(instance) if commands_of(type(instance)) else instance,
            directory=self.directory / str(id),
            cluster_id="test",
            member_id=id,
            members=self.addresses,
            config=self._config,
            redis=self._redis,
            groups=self._groups,
        )
        self.engines[id] = engine
        if id in self._isolated:
            self._apply_isolation(id)
        if isinstance(engine.state_machine, KeyValueMachine):
            self.stores[id] = Store(engine) if self._groups == 1 else ShardedStore(engine)
        elif isinstance(engine.state_machine, ReplicatedMachine):
            self.replicas[id] = Replicated._over(engine)
        return engine

    def stop(self, id: int, *, graceful: bool = True) -> None:
        """Stop a member, keeping its data directory.

        Args:
            id: the member's id.
            graceful: if False, the member stops as if its process had been killed.

        Raises:
            KeyError: the member is not running.
        """
        engine = self.engines.pop(id)
        self.stores.pop(id, None)
        self.replicas.pop(id, None)
        engine.close(graceful=graceful)

    @contextmanager
    def isolated(self, id: int) -> Iterator[None]:
        """Cut a member off from the others, in both directions, for the duration of a `with` block.

        The member keeps running and serves its clients, so you can test what your code does when a lease or a lock is
        lost. If it was the leader, the others elect a new one once its lease has expired.

        Args:
            id: the member's id.

        Raises:
            InvalidArgument: the cluster has no such member.
        """
        if id not in self.addresses:
            raise InvalidArgument(f"id: expected 1 to {len(self.addresses)}, got {id!r}", field="id")
        self._isolated.append(id)
        try:
            self._apply_isolation(id)
            yield
        finally:
            self._isolated.remove(id)
            self._apply_isolation(id)

    def _apply_isolation(self, id: int) -> None:
        if (engine := self.engines.get(id)) is not None:
            with suppress(Closed):  # the test has closed the member's store
                engine._calls.call(Call.CONTROL, CUT_OFF, None, id in self._isolated, -1)

    def wait_for_leader(self, *, timeout: Duration | None = None) -> int:
        """Wait until there is a leader that holds the lease and is not isolated, and return its id.

        Args:
            timeout: seconds to wait. Defaults to the members' `call_timeout_s`.

        Raises:
            Timeout: no leader was ready in time.
        """
        timeout_s = timeout_seconds(timeout)
        if timeout_s is None:
            timeout_s = max((engine.config.call_timeout_s for engine in self.engines.values()), default=0.0)
        until = monotonic_s() + timeout_s
        while True:
            for id, engine in self.engines.items():
                if id in self._isolated and len(self.addresses) > 1:
                    continue
                if engine.state is State.LEADER and (engine.lease_duration_ns == 0 or engine.try_lease_read()):
                    return id
            if monotonic_s() > until:
                raise Timeout("no leader was ready in time")
            time.sleep(POLL_S)

    @property
    def leader(self) -> Store:
        """The leader's store. Waits until there is a leader."""
        return self.stores[self.wait_for_leader()]

    @property
    def followers(self) -> list[Store]:
        """The stores of all running members except the leader."""
        leader = self.wait_for_leader()
        return [store for id, store in self.stores.items() if id != leader]

    def close(self) -> None:
        """Stop every member, and remove the directory if it was a temporary one."""
        if self.engines:
            with ThreadPoolExecutor(len(self.engines)) as pool:
                list(pool.map(lambda id: self.stop(id, graceful=False), list(self.engines)))
        self._reservation.close()
        if self._temporary is not None:
            self._temporary.cleanup()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: Any) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<Cluster of {list(self.engines.values())}>"
