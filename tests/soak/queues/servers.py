"""The servers of the clients, and how the one that answers writes is killed and comes back."""

from __future__ import annotations

import contextlib
import subprocess
import time
from typing import TYPE_CHECKING, Protocol

from tests.harness.ports import free_ports
from tests.harness.proxy import Proxy, port_of

from tenure.admin.client import exchange
from tenure.cli.demo_cluster import DemoCluster, Watch

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

DOWN_S = 2.0


class Server(Protocol):
    address: str

    def kill(self) -> None:
        """Kill it, and start it again after a while."""


class Group:
    def __init__(self, cluster: DemoCluster, address: str) -> None:
        self.cluster = cluster
        self.address = address

    def kill(self) -> None:
        while True:
            leader = next((one for one in self.cluster.members.values() if one.leads), None)
            if leader is not None and leader.redis != self.address:
                break
            if leader is not None:
                exchange(leader.admin, "POST", "/v1/transfer-leader", {}, timeout=10)
            time.sleep(0.2)
        self.cluster.kill(leader)
        time.sleep(DOWN_S)
        self.cluster.start([leader.id])


class RedisServer:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.port = free_ports(1)[0]
        self.address = f"127.0.0.1:{self.port}"
        self.start()

    def start(self) -> None:
        command = ["redis-server", "--port", str(self.port), "--dir", str(self.directory)]
        command += ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL)

    def kill(self) -> None:
        self.end()
        time.sleep(DOWN_S)
        self.start()

    def end(self) -> None:
        self.process.kill()
        self.process.wait()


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
        cluster = stack.enter_context(DemoCluster(directory, rate=None))
        cluster.start()
        stack.enter_context(Watch(cluster))
        members = [one.redis for one in cluster.members.values()]
        yield Group(
            cluster, members[-1] if at == "follower" else stack.enter_context(Proxy(*map(port_of, members))).address
        )
