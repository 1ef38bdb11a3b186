"""The notes that `tenure status` prints below its table."""

from __future__ import annotations

import contextlib

from click.testing import CliRunner
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.timing import NO_ELECTIONS

import tenure.admin
from tenure.cli.app import app


def test_member_unaware_of_its_removal_is_reported_as_outside_the_group():
    with (
        Network() as network,
        LocalCluster(3, config=NO_ELECTIONS, network=network) as cluster,
        contextlib.ExitStack() as stack,
    ):
        admins = free_addresses(cluster.engines)
        for id, store in cluster.stores.items():
            stack.enter_context(tenure.admin.serve(store, admins[id], admins=admins))

        def status():
            done = CliRunner().invoke(app, ["status", "--timeout", "60", *admins.values()])
            assert done.exit_code == 0, done.output
            return done.stdout

        cluster.converge()
        assert "outside" not in status()
        network.cut((1, 3), (3, 1), (2, 3), (3, 2))
        cluster.engines[1].remove(3)
        printed = status()
    assert [line.split()[1] for line in printed.splitlines() if line.startswith(" 3 ")] == ["follower"]
    assert [line.partition(",")[0] for line in printed.splitlines() if "outside" in line] == [
        "member 3 is outside the group"
    ]
