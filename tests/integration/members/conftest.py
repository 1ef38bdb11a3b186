"""Fixtures for clusters whose member ids are also used by other hosts."""

import contextlib

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import SHORT_PROMISES

from tenure._host.peers.claims import set_reservation_ns

from .hosts import Hosts

SHORT_RESERVATION_S = 7  # still longer than the five seconds for which any process at a new address waits


@pytest.fixture
def make_hosts(tmp_path):
    """Start a cluster that member 1 leads, and return its `Hosts`."""
    with contextlib.ExitStack() as stack:

        def make(size=3, *, config=SHORT_PROMISES, **options):
            cluster = stack.enter_context(LocalCluster(size, config=config, directory=tmp_path / "hosts", **options))
            hosts = stack.enter_context(Hosts(cluster))
            hosts.check_members_work()
            return hosts

        yield make


@pytest.fixture
def hosts(make_hosts):
    return make_hosts()


@pytest.fixture
def cluster(hosts):
    return hosts.cluster


@pytest.fixture
def reservation_s():
    """Shorten the two minutes for which an id is reserved. List this fixture before those that start members."""
    previous_ns = set_reservation_ns(SHORT_RESERVATION_S * 1_000_000_000)
    yield SHORT_RESERVATION_S
    set_reservation_ns(previous_ns)
