"""Members with a Redis front end, in this process."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Any

from tests.harness.ports import free_port
from tests.harness.proxy import port_of
from tests.harness.waiting import SLOWDOWN, wait_until

from tenure._host.python.host_core import CAMPAIGN, HostCore
from tenure._redis.connections.edge import RedisFrontEnd
from tenure._store.machine import KeyValueMachine

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.harness.network import Network

CLUSTER_ID = b"redis-front-test"
LEADER = 3
# For members that are expected to keep their leader: the default limits, or longer ones for an instrumented build.
STEADY = {"election_ticks": 100 * SLOWDOWN, "redis_time_limit_ns": 5 * 10**9 * SLOWDOWN}


class Member:
    def __init__(
        self, id: int, directory: Path, addresses: dict[int, tuple[bytes, int]], options: dict[str, Any]
    ) -> None:
        directory.mkdir(exist_ok=True)
        self.id = id
        self.machine = KeyValueMachine()
        served = {name.removeprefix("redis_"): value for name, value in options.items() if name.startswith("redis_")}
        self.front = RedisFrontEnd(self.machine, **({"listen": (b"127.0.0.1", 0)} | served))
        self.core = HostCore(
            self.machine,
            directory=str(directory),
            cluster_id=CLUSTER_ID,
            member_id=id,
            addresses=addresses,
            voters=tuple(addresses),
            learners=(),
            options={"fsync": False}
            | {name: value for name, value in options.items() if not name.startswith("redis_")},
            fronts=(self.front,),
        )
        self.port = self.front.port
        self.core.start()
        self.open = True

    def close(self, at_once: bool = True) -> None:
        if self.open:
            self.open = False
            self.core.close(at_once)

    def leads(self) -> bool:
        gauges = self.core.gauges()
        return self.open and gauges["role"] == LEADER and self.core.fence.try_lease_read() is not None

    def counts(self) -> dict[str, int]:
        return self.front.gauges()


class Cluster:
    """With `network`, members reach each other through proxies that can be held up."""

    def __init__(self, directory: Path, count: int, options: dict[str, Any], network: Network | None = None) -> None:
        self.directory = directory
        # members that announced their addresses would connect directly, bypassing the proxies
        self.options = options | ({"tells_address": False} if network is not None else {})
        self.network = network
        self.addresses = {id: (b"127.0.0.1", free_port()) for id in range(1, count + 1)}
        self.seen_from = {id: self.through(network, id) for id in self.addresses}
        self.members = {id: self.start(id) for id in self.addresses}

    def through(self, network: Network | None, dialler: int) -> dict[int, tuple[bytes, int]]:
        """The addresses as one member has them."""
        if network is None:
            return self.addresses
        own = {id: f"127.0.0.1:{port}" for id, (_, port) in self.addresses.items()}
        return {id: (b"127.0.0.1", port_of(address)) for id, address in network.seen_from(dialler, own).items()}

    def start(self, id: int) -> Member:
        return Member(id, self.directory / str(id), self.seen_from[id], self.options)

    def links_of(self, member: Member) -> list[tuple[int, int]]:
        """Both ways between a member and the others."""
        others = [id for id in self.members if id != member.id]
        return [(member.id, id) for id in others] + [(id, member.id) for id in others]

    def leader(self, *besides: Member) -> Member:
        candidates = [m for m in self.members.values() if m not in besides]
        return wait_until(lambda: next((m for m in candidates if m.open and m.leads()), None))

    def elect_now(self) -> Member:
        """Get the first leader without waiting for an election timeout."""
        first = self.members[1]

        def has_won() -> bool:
            if not first.core.gauges()["leader"]:
                first.core.call(CAMPAIGN, None, 0, -1)
                time.sleep(0.1)
            return first.leads()

        wait_until(has_won)
        return first

    def follower(self) -> Member:
        leader = self.leader()

        def ready() -> Member | None:
            for m in self.members.values():
                if m is not leader and m.open and m.core.gauges()["leader"] == leader.id:
                    return m
            return None

        return wait_until(ready)

    def close(self) -> None:
        for member in self.members.values():
            member.close()

    def check_hashes(self) -> None:
        """Check that all members have equal contents, once they have applied the same entries."""
        alive = [m for m in self.members.values() if m.open]
        if not alive:
            return

        def equal() -> bool:
            before = {m.core.gauges()["applied_index"] for m in alive}
            hashes = {m.machine.state_hash for m in alive}
            return len(before) == 1 and len(hashes) == 1 and before == {m.core.gauges()["applied_index"] for m in alive}

        wait_until(equal)


@contextlib.contextmanager
def cluster(directory: Path, count: int = 1, *, network: Network | None = None, **options: Any) -> Iterator[Cluster]:
    made = Cluster(directory, count, options, network)
    try:
        yield made
        made.check_hashes()
    finally:
        made.close()
