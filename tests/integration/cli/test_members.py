"""Membership changes through the CLI, with real processes: join, promote, remove and rejoin."""

import json
import shutil
import socket
import time

import pytest
from tests.harness.ports import free_ports
from tests.harness.timing import FAILOVER, STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER

from tenure import open as open_store
from tenure.admin import serve

from .hosts import Hosts
from .processes import Served, tenure


@pytest.fixture
def hosts(tmp_path):
    with Hosts(tmp_path) as made:
        yield made


@pytest.fixture
def hosts_with_elections(tmp_path):
    with Hosts(tmp_path, config=FAILOVER) as made:
        yield made


def write(hosts, count):
    """Write `count` keys through the leader's Redis port."""
    host, port = hosts.address(hosts.leader_id(), "redis").split(":")
    with socket.create_connection((host, int(port)), timeout=HANG_S) as client, client.makefile("rb") as replies:
        for begin in range(0, count, 100):
            client.sendall(b"".join(b"SET key%d %d\r\n" % (n, n) for n in range(begin, begin + 100)))
            assert [replies.readline() for _ in range(100)] == [b"+OK\r\n"] * 100


def test_host_joins_as_a_voter_with_one_command(hosts):
    joined = hosts.join(4)
    assert joined.ready["member"] == 4
    assert joined.ready["cluster"] == "test"
    made = hosts.command("members", "list")
    assert made["voters"] == [1, 2, 3, 4]
    assert made["learners"] == []
    assert {one["id"]: one["address"] for one in made["members"]} == {
        id: hosts.address(id, "peer") for id in (1, 2, 3, 4)
    }
    hosts.whole()
    hosts.converge()

    # The new member can lead, and the cluster survives the departure of two original members.
    assert hosts.command("transfer-leader", "4") == {"leader": 4}
    hosts.command("members", "remove", "3")
    hosts.stop(3)
    hosts.stop(2)
    assert hosts.leader_id() in (1, 4)


def test_host_can_join_an_embedded_member(tmp_path):
    peer, admin, newcomer, redis = (f"127.0.0.1:{port}" for port in free_ports(4))
    with (
        open_store(tmp_path / "1", members={1: peer}, member_id=1, cluster="shop", config=STABLE) as store,
        serve(store, admin) as endpoint,
    ):
        store["flag"] = b"on"
        flags = ["--id", "2", "--peer", newcomer, "--redis", redis, "--directory", str(tmp_path / "2")]
        joined = Served(*flags, "--join", f"127.0.0.1:{endpoint.port}", log=tmp_path / "2.log")
        try:
            assert joined.ready["cluster"] == "shop"
            wait_until(
                lambda: store.engine.configuration().voters == (1, 2), "the vote of the newcomer", ignoring=NO_ANSWER
            )
            with socket.create_connection(("127.0.0.1", int(redis.split(":")[1])), timeout=HANG_S) as client:
                client.sendall(b"GET flag\r\n")
                assert client.recv(100) == b"$2\r\non\r\n"
            store.engine.remove(2)
        finally:
            joined.clean_up()


@pytest.mark.long
def test_a_host_that_joins_late_gets_a_snapshot(hosts):
    while hosts.status(hosts.leader_id())["first_index"] == 1:
        write(hosts, 1000)
    hosts.join(4)
    assert hosts.status(4)["counters"]["snapshots_installed"] >= 1
    assert hosts.command("members", "list")["voters"] == [1, 2, 3, 4]
    hosts.converge()


@pytest.mark.long
def test_a_learner_stays_a_learner_until_it_is_promoted(hosts):
    hosts.join(4, "--learner")
    assert hosts.command("members", "list")["learners"] == [4]
    assert hosts.status(4)["state"] == "follower"
    assert hosts.command("members", "promote", "4")["voters"] == [1, 2, 3, 4]
    assert hosts.command("members", "demote", "4")["learners"] == [4]
    assert hosts.command("members", "remove", "4")["learners"] == []


@pytest.mark.long
def test_hosts_join_and_restart_after_a_founding_learner_was_removed(tmp_path):
    hosts = Hosts(tmp_path)
    hosts.file.write_text(hosts.file.read_text().replace("[members.3]", "[members.3]\nlearner = true"))
    with hosts:
        hosts.join(4)
        assert hosts.command("members", "list")["learners"] == [3]
        hosts.stop(3)
        hosts.command("members", "remove", "3")
        hosts.stop(4)
        hosts.start(4)
        hosts.join(5)
        made = hosts.command("members", "list")
        assert (made["voters"], made["learners"]) == ([1, 2, 4, 5], [])
        write(hosts, 100)
        hosts.converge()


@pytest.mark.long
def test_joined_member_remains_a_voter_after_a_full_cluster_restart(hosts_with_elections):
    hosts = hosts_with_elections
    hosts.join(4)
    for id in (1, 2, 3, 4):
        hosts.stop(id)
    hosts.start_all([4, 1, 2, 3])
    hosts.whole()
    assert hosts.command("members", "list")["voters"] == [1, 2, 3, 4]


@pytest.mark.long
def test_joined_member_restarts_while_all_other_members_are_down(hosts_with_elections):
    """On a restart, `--join` must not start another join."""
    hosts = hosts_with_elections
    hosts.join(4)
    assert tenure("snapshot", "--admin", hosts.address(4, "admin")).returncode == 0  # persists its voter status
    for id in (1, 2, 3, 4):
        hosts.stop(id)
    assert hosts.join(4, "--join-timeout", "1").ready["member"] == 4
    time.sleep(2)  # outlast --join-timeout
    hosts.start_all([1, 2])
    hosts.leader_id()
    wait_until(lambda: hosts.status(4)["state"] in ("leader", "follower"), "the member takes part")


@pytest.mark.long
def test_join_interrupted_by_a_kill_resumes_on_restart(hosts):
    write(hosts, 5000)
    hosts.arguments[4] = hosts.join_flags(4)
    has_reached = [
        (hosts.folder / "4").exists,
        lambda: 4 in {int(id) for id in hosts.status(1)["members"]},
        lambda: (hosts.status(4) or {}).get("applied_index"),
    ]
    for stage in has_reached:
        hosts.spawn(4)
        wait_until(stage)
        hosts.kill(4)
    assert hosts.join(4).ready["member"] == 4
    assert hosts.command("members", "list")["voters"] == [1, 2, 3, 4]


@pytest.mark.long
def test_host_that_lost_its_directory_rejoins_with_the_same_command(hosts):
    hosts.join(4)
    hosts.kill(4)
    shutil.rmtree(hosts.folder / "4")
    hosts.join(4)
    wait_until(
        lambda: hosts.command("members", "list")["voters"] == [1, 2, 3, 5],
        "a new member in its place",
        ignoring=NO_ANSWER,
    )
    hosts.whole()


@pytest.mark.long
def test_commands_accept_the_settings_file_after_membership_changes(hosts):
    by_file = ("--url", str(hosts.file), "--timeout", "60")
    hosts.kill(2)
    shutil.rmtree(hosts.folder / "2")
    hosts.start(2)
    wait_until(lambda: hosts.command("members", "list")["voters"] == [1, 3, 4], "a new member in its place")
    assert tenure("members", "remove", "3", *by_file).returncode == 0
    hosts.kill(3)
    shown = tenure("status", "--wait", "60", *by_file)
    assert shown.returncode == 0, shown.stdout
    assert shown.stdout.count("member 4 has replaced member 2, and still has id 2 in the settings") == 1
    refused = tenure("transfer-leader", "2", *by_file)
    assert refused.returncode == 1
    assert "member 4 has replaced member 2, so use `tenure transfer-leader 4`" in refused.stderr
    assert "has replaced" not in tenure("transfer-leader", "3", *by_file).stderr
    assert tenure("transfer-leader", "4", *by_file).stdout == "member 4 leads\n"
    assert "saved cluster test" in tenure("backup", str(hosts.folder / "saved"), *by_file).stdout


@pytest.mark.long
def test_join_with_a_removed_id_and_an_empty_directory_is_rejected(hosts):
    hosts.join(4)
    hosts.kill(4)
    shutil.rmtree(hosts.folder / "4")
    hosts.command("members", "remove", "4")
    done = tenure("serve", *hosts.join_flags(4))
    assert done.returncode == 2
    assert "was removed" in done.stderr
    hosts.join(5)
    assert hosts.command("members", "list")["voters"] == [1, 2, 3, 5]


@pytest.mark.long
def test_removed_member_cannot_rejoin(hosts):
    hosts.join(4)
    hosts.stop(4)
    hosts.command("members", "remove", "4")
    done = tenure("serve", *hosts.join_flags(4), "--join-timeout", "60")
    assert done.returncode == 1
    assert "removed" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.long
def test_invalid_membership_changes_are_rejected(hosts):
    for arguments, code in [
        (("promote", "1"), "not_a_learner"),
        (("promote", "9"), "unknown_member"),
        (("remove", "9"), "unknown_member"),
        (("add-learner", "1", hosts.address(9, "peer")), "already_member"),
    ]:
        assert hosts.command("members", *arguments, expect=1)["error"]["code"] == code


@pytest.mark.long
def test_removed_leader_transfers_leadership(hosts):
    leader = hosts.leader_id()
    made = hosts.command("members", "remove", str(leader))
    assert leader not in made["voters"]
    hosts.stop(leader)
    assert hosts.leader_id() != leader
    hosts.whole()


def test_snapshot_command_writes_a_snapshot(hosts):
    write(hosts, 100)
    id = hosts.leader_id()
    answer = json.loads(tenure("snapshot", "--json", "--admin", hosts.address(id, "admin")).stdout)
    assert answer["member"] == id
    assert answer["index"] > 0
    assert list((hosts.folder / str(id)).glob("snap-*"))


@pytest.mark.long
def test_membership_commands_require_the_admin_token(tmp_path):
    with Hosts(tmp_path, token=True) as hosts:
        assert tenure("members", "list", *hosts.admins()).returncode == 1
        hosts.join(4)
        assert hosts.command("members", "list")["voters"] == [1, 2, 3, 4]


def test_join_exits_with_status_2_when_the_cluster_is_unreachable(tmp_path):
    hosts = Hosts(tmp_path)
    done = tenure("serve", *hosts.join_flags(4))
    assert done.returncode == 2
    assert "could not fetch the cluster's configuration" in done.stderr
    assert not (tmp_path / "4").exists()


@pytest.mark.long
def test_change_without_a_majority_names_the_unreachable_voters(hosts_with_elections):
    hosts = hosts_with_elections
    hosts.whole()
    admins = hosts.admins()
    hosts.kill(2)
    hosts.kill(3)
    cause = "cannot reach members 2 and 3, and no call can succeed with fewer than 2 of the 3 voters"
    wait_until(lambda: hosts.status(1)["leader"] is None, "member 1 gives up on the leader", ignoring=NO_ANSWER)
    for order in (admins, admins[::-1]):
        wait_until(lambda order=order: cause in tenure("members", "remove", "2", "--timeout", "1", *order).stderr)
