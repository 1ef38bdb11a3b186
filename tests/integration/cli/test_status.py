"""The exit code of `tenure status`, and the notes that it prints below its table."""

import contextlib

from click.testing import CliRunner
from tests.harness.frame_tap import FrameTap
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.ports import free_addresses
from tests.harness.timing import NO_ELECTIONS, STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.unit.coordinator.single_process import SingleProcessEngine

import tenure.admin
from tenure.cli.app import app
from tenure.coordinator import Coordinator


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


def test_wait_goes_on_until_a_new_group_has_stored_its_first_entry():
    """Until then, the group has a leader, but no other member could replace it."""
    with Network() as network, contextlib.ExitStack() as stack:
        taps = [FrameTap(network.directions[1, id]) for id in (2, 3)]
        for tap in taps:
            tap.drop("MsgApp")  # before the members start, since they found the group by themselves
        cluster = stack.enter_context(LocalCluster(3, config=NO_ELECTIONS, network=network, is_elected=False))
        admins = free_addresses(cluster.engines)
        for id, store in cluster.stores.items():
            stack.enter_context(tenure.admin.serve(store, admins[id], admins=admins))

        def status(*options):
            return CliRunner().invoke(app, ["status", "--timeout", "60", *options, *admins.values()]).exit_code

        wait_until(lambda: status() == 0)
        assert status("--wait", "0.2") == 1
        for tap in taps:
            tap.drop()
        assert status("--wait", str(HANG_S)) == 0


def test_wait_accepts_the_empty_log_of_another_engine_that_has_no_peers():
    with Coordinator(SingleProcessEngine()) as coordinator, tenure.admin.serve(coordinator) as admin:
        done = CliRunner().invoke(app, ["status", "--timeout", "60", "--wait", "0.2", f"127.0.0.1:{admin.port}"])
    assert done.exit_code == 0, done.output
