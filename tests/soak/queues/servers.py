"""The servers under test: a tenure cluster or a single Redis."""

import contextlib
import time
from typing import Protocol
lazy from collections.abc import Iterator
lazy from pathlib import Path

from tests.faults.timing import SLOW_FAILOVER
from tests.harness.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.harness.processes import Process
from tests.harness.proxy import Proxy, port_of

DOWN_S = 2.0


class Server(Protocol):
    address: str

    def kill(self) -> None:
        """Kill the leader or primary, and restart it after a delay."""


class Group:
    def __init__(self, cluster: ProcessCluster, address: str) -> None:
        self.cluster = cluster
        self.address = address

    def kill(self) -> None:
        leader = self.cluster.leader_id()
        if self.cluster.redis_ports[leader] == port_of(self.address):
            self.cluster.lead_with(leader := self.cluster.others(leader)[0])
        self.cluster.kill(leader)
        time.sleep(DOWN_S)
        self.cluster.start(leader)
        self.cluster.catch_up(leader)


class RedisServer:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.port = free_ports(1)[0]
        self.address = f"127.0.0.1:{self.port}"
        self.start()

    def start(self) -> None:
        command = ["redis-server", "--port", str(self.port), "--dir", str(self.directory)]
        command += ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        self.process = Process(command, log=self.directory / "redis-server.log")

    def kill(self) -> None:
        self.end()
        time.sleep(DOWN_S)
        self.start()

    def end(self) -> None:
        self.process.end()


@contextlib.contextmanager
def server(at: str, directory: Path) -> Iterator[Server]:
    if at == "redis-server":
        single = RedisServer(directory)
        try:
            yield single
        finally:
            single.end()
        return
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(ProcessCluster(directory, config=SLOW_FAILOVER))
        ports = list(cluster.redis_ports.values())
        yield Group(
            cluster, f"127.0.0.1:{ports[-1]}" if at == "follower" else stack.enter_context(Proxy(*ports)).address
        )
