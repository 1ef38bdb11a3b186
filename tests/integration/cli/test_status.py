"""The exit code of `tenure status`, and the notes that it prints below its table."""

from __future__ import annotations

import contextlib

from click.testing import CliRunner
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.timing import NO_ELECTIONS, STABLE
from tests.harness.waiting import wait_until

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


def test_exit_code_is_1_while_a_voter_answers_but_is_cut_off_from_the_group():
    with (
        Network() as network,
        LocalCluster(3, config=NO_ELECTIONS, network=network) as cluster,
        contextlib.ExitStack() as stack,
    ):
        admins = free_addresses(cluster.engines)
        for id, store in cluster.stores.items():
            stack.enter_context(tenure.admin.serve(store, admins[id], admins=admins))

        def status():
            return CliRunner().invoke(app, ["status", "--timeout", "60", *admins.values()])

        wait_until(lambda: status().exit_code == 0)
        network.cut((1, 3), (3, 1), (2, 3), (3, 2))
        wait_until(lambda: not all(peer.connected for peer in cluster.engines[1].peers()))
        printed = wait_until(lambda: (done := status()).exit_code == 1 and done.stdout)
        assert "member 1 cannot reach member 3" in printed
        cluster.engines[1].demote(3)
        wait_until(lambda: status().exit_code == 0)


def test_failed_member_is_shown_with_its_cause(tmp_path):
    admin = free_addresses([1])[1]
    with tenure.open(tmp_path / "data", admin=admin, config=STABLE) as store:
        (tmp_path / "data").rename(tmp_path / "moved")
        with contextlib.suppress(tenure.TenureError):
            store["a"] = b"1"
        wait_until(lambda: store.engine.status().failure)
        done = CliRunner().invoke(app, ["status", "--timeout", "60", admin])
    assert done.exit_code == 1
    assert "member 1 has failed with the error directory_removed" in done.stdout
