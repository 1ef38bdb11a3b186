"""Wraps `LocalCluster` for the Redis tests, exposing each member's port, counters and internal limits."""

import contextlib
import dataclasses
import time
from typing import Any
lazy from collections.abc import Iterator
lazy from pathlib import Path

import redis
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE, without_sync
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Wire
lazy from tests.harness.network import Network

from tenure._redis.connections.edge import RedisFrontEnd
lazy from tenure.config import Config
lazy from tenure.engine._network.front_ends import HostFacts

ENDLESS_S = 3600  # long enough that a test fails before this timeout fires
CAMPAIGN_AGAIN_S = 0.1
TURNS = 100


def client_at(port: int, **options: Any) -> redis.Redis:
    """Return a client with long timeouts. By default, redis-py retries a command after five seconds."""
    return redis.Redis("127.0.0.1", port, socket_timeout=HANG_S, socket_connect_timeout=HANG_S, **options)


class Member:
    """A member from startup to shutdown. A restart creates a new object."""

    def __init__(self, cluster: LocalCluster, id: int, front: RedisFrontEnd) -> None:
        self.id, self.front, self.port = id, front, front.port
        self.engine, self.machine = cluster.engines[id], cluster.machines[id]
        self.core = self.engine._core
        self._cluster = cluster

    @property
    def open(self) -> bool:
        return self._cluster.engines.get(self.id) is self.engine

    def close(self, at_once: bool = True) -> None:
        if self.open:
            self._cluster.stop(self.id, graceful=not at_once)

    def leads(self) -> bool:
        return self.open and (state := self._cluster.state(self.id)) is not None and state.is_serving

    def counts(self) -> dict[str, int]:
        return self.front.gauges()

    def miss_leader(self) -> None:
        """Simulate an election timeout on a follower that has lost contact with its leader."""
        wait_until(lambda: self._cluster.campaign(self.id) or self.core.gauges()["leader"] == 0)

    def commands_at_rest(self) -> int:
        """Wait until the member stops processing other clients' commands, and return its command count.

        Each PING round trip lets every client on the same thread run. The PINGs are not counted.
        """
        own = 0

        def rests() -> bool:
            nonlocal own
            before = self.counts()["commands"]
            for wire in wires * TURNS:
                wire.call("PING")
            own += len(wires) * TURNS
            return self.counts()["commands"] <= before + len(wires) * TURNS

        with contextlib.ExitStack() as stack:
            wires = [stack.enter_context(Wire(self.port)) for _ in range(1 + 2 * len(self.front.threads()))]
            wait_until(rests, "no further command is taken")
        return self.counts()["commands"] - own


class Members:
    """A running cluster. `members` maps each id to its most recently started `Member`."""

    def __init__(self, local: LocalCluster, fronts: dict[int, RedisFrontEnd]) -> None:
        self.local, self.network, self._fronts = local, local.network, fronts
        self.members = {id: Member(local, id, fronts[id]) for id in local.running()}

    def start(self, id: int) -> Member:
        self.local.start(id)
        self.members[id] = Member(self.local, id, self._fronts[id])
        return self.members[id]

    def links_of(self, member: Member) -> list[tuple[int, int]]:
        """Return the links to and from `member`."""
        assert self.network is not None
        return self.network.links_of(member.id)

    def leader(self) -> Member:
        return self.members[self.local.leader_id()]

    def follower(self) -> Member:
        return self.members[self.local.follower_ids()[0]]

    def elect(self, *besides: Member) -> Member:
        """Elect a new leader, ignoring the partitioned members in `besides`.

        If the logs are equal, the highest id campaigns, so the previous `follower()` usually remains a follower.
        """
        voters = [member for member in reversed(self.members.values()) if member.open and member not in besides]

        def has_leader() -> bool:
            gauges = {member.id: member.core.gauges() for member in voters}
            if any(one["leader"] == id for id, one in gauges.items()):
                return True
            best = max(gauges, key=lambda id: gauges[id]["last_index"])
            for id, one in gauges.items():
                if id != best and one["leader"]:  # it would otherwise ignore candidates until its election timeout
                    self.local.campaign(id)
            self.local.campaign(best)
            time.sleep(CAMPAIGN_AGAIN_S)
            return False

        wait_until(has_leader, "a member is elected")
        return self.members[self.local.leader_id(among=[member.id for member in voters])]

    def hand_over(self, to: Member) -> None:
        self.leader().engine.transfer_leadership(to.id)
        wait_until(to.leads)

    def close(self) -> None:
        for member in self.members.values():
            member.close()


@contextlib.contextmanager
def cluster(
    directory: Path,
    count: int = 1,
    profile: Config = STABLE,
    *,
    network: Network | None = None,
    is_elected: bool = True,
    **options: Any,
) -> Iterator[Members]:
    """Start a cluster without fsync, and check on exit that its members converge.

    Options prefixed with `redis_` go to `RedisFrontEnd`. The others override settings in `profile`.
    """
    served = {name.removeprefix("redis_"): options.pop(name) for name in list(options) if name.startswith("redis_")}
    fronts: dict[int, RedisFrontEnd] = {}

    def new_front(facts: HostFacts) -> RedisFrontEnd:
        usual = {"listen": (b"127.0.0.1", 0), "time_limit_ns": ENDLESS_S * 10**9}
        fronts[facts.member_id] = front = RedisFrontEnd(facts.state_machine, **usual | served)
        return front

    config = without_sync(dataclasses.replace(profile, **options))
    with LocalCluster(
        count, config=config, directory=directory, network=network, is_elected=is_elected, front_ends=[new_front]
    ) as local:
        yield Members(local, fronts)
        local.converge()
