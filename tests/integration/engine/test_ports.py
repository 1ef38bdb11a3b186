"""Ports that tenure chooses for its own members."""

import socket

import pytest
from tests.harness.ports import free_port
from tests.harness.proxy import port_of
from tests.harness.timing import STABLE

from tenure.cli.demo.cluster import DemoCluster
from tenure.engine._network import ports
from tenure.errors import AddressUnavailable
from tenure.testing import Cluster


def is_offered(port):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ports, "PORTS", [port])
        try:
            return ports.free_ports(1) == [port]
        except AddressUnavailable:
            return False


def test_reserved_port_is_unavailable_until_released(monkeypatch):
    monkeypatch.setattr(ports, "PORTS", [free_port()])
    with ports.reserved_ports(1) as (port,):
        assert not is_offered(port)
        with socket.create_server(("127.0.0.1", port)):
            assert not is_offered(port)
        assert not is_offered(port)
    assert is_offered(port)


def test_port_shortage_raises_and_leaks_no_reservation(monkeypatch):
    monkeypatch.setattr(ports, "PORTS", [port := free_port()])
    with ports.reserved_ports(1), pytest.raises(AddressUnavailable, match="too few ports"):
        ports.free_ports(1)
    with pytest.raises(AddressUnavailable, match="too few ports"):
        ports.free_ports(2)
    assert is_offered(port)


def test_demo_reserves_its_ports_before_starting_members(tmp_path):
    with DemoCluster(tmp_path, rate=None) as demo:
        chosen = [port_of(address) for one in demo.members.values() for address in (one.peer, one.admin, one.redis)]
        assert len(set(chosen)) == 9
        assert not any(map(is_offered, chosen))


def test_testing_cluster_keeps_a_stopped_members_port_reserved():
    with Cluster(1, config=STABLE) as cluster:
        cluster.stop(1)
        assert not is_offered(port_of(cluster.addresses[1]))
        assert cluster.start(1).port == port_of(cluster.addresses[1])
