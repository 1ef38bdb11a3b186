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


def test_a_reserved_port_is_offered_again_only_after_the_block(monkeypatch):
    monkeypatch.setattr(ports, "PORTS", [free_port()])
    with ports.reserved_ports(1) as (port,):
        assert not is_offered(port)
        with socket.create_server(("127.0.0.1", port)):
            assert not is_offered(port)
        assert not is_offered(port)
    assert is_offered(port)


def test_too_few_ports_are_an_error_and_none_stays_reserved(monkeypatch):
    monkeypatch.setattr(ports, "PORTS", [port := free_port()])
    with ports.reserved_ports(1), pytest.raises(AddressUnavailable, match="too few ports"):
        ports.free_ports(1)
    with pytest.raises(AddressUnavailable, match="too few ports"):
        ports.free_ports(2)
    assert is_offered(port)


def test_the_demo_keeps_its_ports_before_its_members_start(tmp_path):
    with DemoCluster(tmp_path, rate=None) as demo:
        chosen = [port_of(address) for one in demo.members.values() for address in (one.peer, one.admin, one.redis)]
        assert len(set(chosen)) == 9
        assert not any(map(is_offered, chosen))


def test_a_test_cluster_keeps_the_port_of_a_stopped_member():
    with Cluster(1, config=STABLE) as cluster:
        cluster.stop(1)
        assert not is_offered(port_of(cluster.addresses[1]))
        assert cluster.start(1).port == port_of(cluster.addresses[1])
