"""Listen addresses, advertised addresses, and members that change address."""

import socket
import time
from functools import partial

import pytest
from tests.harness.local_cluster import CLUSTER_ID
from tests.harness.ports import free_addresses
from tests.harness.timing import SHORT_PROMISES, STABLE
from tests.harness.waiting import wait_until

from tenure.config import Config
from tenure.engine import NativeEngine
from tenure.engine._directory import members_file
from tenure.errors import AddressUnavailable, InvalidArgument

from .dictionary import Dictionary


@pytest.fixture(autouse=True)
def _no_name_server(monkeypatch):
    """Only numeric addresses resolve, so no test waits for this machine's name server."""
    monkeypatch.setattr(socket, "getaddrinfo", partial(socket.getaddrinfo, flags=socket.AI_NUMERICHOST))


def move(cluster, id: int) -> None:
    """Restart a member at a new address without notifying the others."""
    cluster.stop(id)
    cluster.start(id, members=cluster.addresses | free_addresses([id]))


def all_connected(cluster) -> bool:
    return all(peer.connected for engine in cluster.engines.values() for peer in engine.peers())


def test_every_member_can_restart_at_a_new_address(three):
    for id in (1, 2, 3):
        move(three, id)
        wait_until(lambda: all_connected(three))
        assert three.leading_engine().propose(b"moved=%d" % id).index
    found = {id: engine.port for id, engine in three.engines.items()}
    for id, engine in three.engines.items():
        told = {one.id: one.address for one in engine.configuration().members}
        assert told == {other: f"127.0.0.1:{port}" for other, port in found.items()}, id


def test_member_reconnects_after_all_peers_moved_while_it_was_down(clusters):
    three = clusters(3, config=SHORT_PROMISES)
    three.stop(3)
    for id, other in ((1, 2), (2, 1)):
        move(three, id)
        endpoint = f"127.0.0.1:{three.engines[id].port}"
        wait_until(lambda: members_file.read(three.directory / str(other)).entry(id).address == endpoint)  # noqa: B023
    three.engines[three.elect()].propose(b"a=1")
    three.start(3)  # at its old address, and with the old addresses of all others
    wait_until(lambda: all_connected(three))
    wait_until(lambda: three.machines[3].values.get(b"a") == b"1")


def test_peer_status_reports_why_it_is_unreachable(three):
    wait_until(lambda: all_connected(three))
    began = time.monotonic()
    three.stop(2)
    (peer,) = wait_until(lambda: [one for one in three.engines[1].peers() if one.trouble == "refused"])
    assert (peer.id, peer.address, peer.connected) == (2, three.addresses[2], False)
    assert 0 <= peer.for_s < time.monotonic() - began + 1


def opened(tmp_path, address: str, *, config=STABLE, **options) -> NativeEngine:
    return NativeEngine(
        Dictionary(),
        directory=tmp_path / "one",
        cluster_id=CLUSTER_ID,
        member_id=1,
        members={1: address},
        config=config,
        **options,
    )


def test_listen_address_can_differ_from_the_advertised_address(tmp_path):
    with opened(tmp_path, "member-1.example:7101", listen="127.0.0.1:0") as engine:
        assert engine.port not in (0, 7101)
        engine.wait_for_leader()
        assert engine.configuration().member(1).address == "member-1.example:7101"


def test_ephemeral_port_is_advertised(tmp_path):
    with opened(tmp_path, "127.0.0.1:0") as engine:
        assert engine.configuration().member(1) is None or engine.port
        engine.wait_for_leader()
        assert engine.configuration().member(1).address == f"127.0.0.1:{engine.port}"


@pytest.mark.parametrize(
    ("address", "listen", "what"),
    [
        ("0.0.0.0:7101", None, "is a wildcard address"),
        ("::1:7101", None, "in brackets"),
        ("redis://127.0.0.1:7101", None, "not a URL"),
        ("two words:7101", None, "neither an IP address nor a valid host name"),
        ("nobody.invalid:7101", None, 'set a separate listen address, such as "0.0.0.0:7101"'),
        ("one.example:7101", "one", 'not "host:port"'),
        ("one.example:7101", "0.0.0.0:7101", "insecure"),
    ],
)
def test_unusable_address_is_rejected_with_a_reason(tmp_path, address, listen, what):
    with pytest.raises(InvalidArgument, match=what):
        opened(tmp_path, address, listen=listen)
    assert not (tmp_path / "one").exists()


def test_non_local_listen_address_is_rejected(tmp_path):
    with pytest.raises(AddressUnavailable, match="not an address of this machine: set a separate listen address"):
        opened(tmp_path, "192.0.2.1:7101", config=Config(insecure=True))
