"""A cluster, and further hosts that use its members' ids."""

import contextlib
from typing import Any

from tests.harness.local_cluster import CLUSTER_ID
from tests.harness.ports import free_addresses, free_port
from tests.harness.waiting import wait_until
lazy from tests.harness.local_cluster import LocalCluster

from tenure._store.machine import KeyValueMachine
from tenure.engine import NativeEngine

RESERVED = "silent for two minutes"


def new_address() -> str:
    return f"127.0.0.1:{free_port()}"


def address_of(engine: NativeEngine) -> str:
    return f"127.0.0.1:{engine.port}"


def notices(engine: NativeEngine, code: str) -> str:
    return "\n".join(notice.message for notice in engine.status().notices if notice.code == code)


def wait_for_notice(engine: NativeEngine, code: str, words: str = "") -> str:
    """Wait for notices with this code that contain `words`, and return their text."""
    return wait_until(lambda: words in (text := notices(engine, code)) and text, f"the notice {code}: {words}")


def members_of(engine: NativeEngine) -> dict[int, str | None]:
    return {member.id: member.address for member in engine.configuration().members}


def wait_for_voters(engine: NativeEngine, *voters: int) -> None:
    """Wait until every group of this host has exactly these members, and all of them vote."""

    def has_voters(group: Any) -> bool:
        found = group.configuration()
        return found.voters == voters and not found.joint and not found.learners

    wait_until(lambda: all(map(has_voters, engine.groups)), f"the voters are {voters}")


class Hosts(contextlib.ExitStack):
    """Starts hosts beside a cluster, and closes them at the end."""

    def __init__(self, cluster: LocalCluster) -> None:
        super().__init__()
        self.cluster = cluster

    def start(
        self, name: str, id: int, members: dict[int, str] | None = None, *, earlier_starts: int = 0, **options: Any
    ) -> NativeEngine:
        """Start a host on the directory `name`. By default it has the cluster's settings, but an address of its own.

        `earlier_starts` raises the directory's start counter first, out of the cluster's reach.
        """
        for _ in range(earlier_starts):
            self.start(name, id, free_addresses({*self.cluster.addresses, id}), **options).close(graceful=False)
        engine = NativeEngine(
            KeyValueMachine(),
            directory=self.cluster.directory / name,
            cluster_id=CLUSTER_ID,
            member_id=id,
            members=members or self.cluster.addresses | {id: new_address()},
            config=self.cluster.config,
            groups=self.cluster._groups,
            **options,
        )
        self.callback(engine.close, graceful=False)
        return engine

    def wait_until_refused(self, host: NativeEngine, by: tuple[int, ...]) -> None:
        """Wait until these members have refused the host, and the cluster's members have exchanged messages since."""
        wait_until(lambda: {peer.id for peer in host.peers() if peer.trouble == "turned_away"} >= set(by))
        self.check_members_work()

    def check_members_work(self) -> None:
        """Check that a write reaches every running member."""
        value = new_address().encode()
        self.cluster.stores[self.cluster.leader_id()].set("latest", value)
        self.cluster.converge()
        for id in self.cluster.running():
            assert self.cluster.stores[id].get("latest") == value

    def check_members_unchanged(self) -> None:
        """Check that the founders are still the only members, at their original addresses, and that they work."""
        self.check_members_work()
        for id in self.cluster.running():
            assert members_of(self.cluster.engines[id]) == self.cluster.addresses

    def restart_without(self, id: int) -> NativeEngine:
        """Stop all members, and start all but this one. Returns the new leader."""
        self.cluster.stop_all(graceful=False)
        for other in self.cluster.addresses.keys() - {id}:
            self.cluster.start(other)
        return self.cluster.engines[self.cluster.elect()]
