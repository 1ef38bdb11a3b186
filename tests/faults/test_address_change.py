"""A running member's IP address changes without either side closing its connections."""

import time
from pathlib import Path

import pytest
from tests.faults.clients import Book
from tests.faults.timing import SLOW_FAILOVER
from tests.harness import names, netns
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_until

NEW_HOST = "10.77.0.50"


class MovableCluster(ProcessCluster):
    """Members in network namespaces, which listen on all addresses."""

    def __init__(self, folder: Path, host: str) -> None:
        self.names = names.Names(folder / "hosts")
        super().__init__(folder, config=SLOW_FAILOVER, network="netns", environment=self.names.environment())
        self.names.set({f"member-{id}.test": netns.Namespaces.host(id) for id in self.members})
        self.addresses = {id: {peer: f"{host.format(peer)}:7101" for peer in self.members} for id in self.members}

    def options(self, id: int) -> dict[str, object]:
        return super().options(id) | {"--listen": "0.0.0.0:7101"}

    def connected_since(self, id: int, peer: int, instant: float) -> bool:
        """Whether a member has a connection to its peer that was made after `instant`."""
        passed_s = time.monotonic() - instant
        return self.ask(id, op="peers")["connected_s"].get(str(peer), passed_s) < passed_s


@pytest.mark.parametrize("host", ["member-{}.test", "10.77.0.{}"], ids=["names", "numeric addresses"])
def test_followers_reconnect_after_ip_address_change(tmp_path: Path, book: Book, host: str) -> None:
    """Followers exchange no heartbeats, so they could miss the change until they need each other for an election."""
    if not netns.available():
        pytest.skip("needs network namespaces")
    with MovableCluster(tmp_path, host) as cluster:
        leader = cluster.leader_id()
        mover, follower = cluster.others(leader)
        links = [(leader, mover), (mover, leader), (follower, mover), (mover, follower)]
        wait_until(lambda: all(cluster.connected_since(*link, 0) for link in links), "all are connected")
        assert isinstance(cluster.network, netns.Namespaces)
        moved = time.monotonic()
        cluster.network.move(mover, NEW_HOST)
        cluster.names.set({f"member-{mover}.test": NEW_HOST})
        for link in links:
            wait_until(lambda link=link: cluster.connected_since(*link, moved), f"{link} reconnects")
            print(f"{link} is connected after {time.monotonic() - moved:.1f} s")
        cluster.kill(leader)
        book.insist(cluster, "writer", "set", "moved", "yes")
