"""Notices name a wrong member id or directory as the cause, and suggest remedies that work."""

import shutil
import subprocess

import pytest
from tests.harness.ports import free_addresses
from tests.harness.processes import TENURE
from tests.harness.served_cluster import ServedCluster
from tests.harness.timing import FAILOVER
from tests.harness.waiting import HANG_S, wait_until

from tenure import errors

from .hosts import new_address, wait_for_notice, wait_for_voters


@pytest.mark.parametrize("ids", [(1, 1, 1), (1, 3, 2)], ids=["one id", "swapped ids"])
def test_machines_with_wrong_ids_are_told_to_check_them(hosts, ids):
    members = free_addresses((1, 2, 3))
    engines = [hosts.start(f"machine-{n}", id, members, listen=members[n]) for n, id in enumerate(ids, 1)]
    for engine in engines:
        wait_for_notice(engine, "refused", "check TENURE_MEMBER_ID or --id")


def test_member_back_on_its_real_directory_is_told_that_it_was_replaced(hosts, cluster):
    cluster.stop(3)
    unmounted = hosts.start("under-the-mount-point", 3, cluster.addresses)
    wait_for_voters(unmounted, 1, 2, 4)
    unmounted.close()
    notice = wait_for_notice(cluster.start(3), "refused", "member 3 was replaced by member 4")
    assert "restart it on the directory of member 4" in notice
    assert "move this directory aside" in notice
    assert "members add" not in wait_for_notice(cluster.engines[1], "refuses", "removed or replaced")

    cluster.stop(3)
    with hosts.start("under-the-mount-point", 3, cluster.addresses) as successor:
        successor.linearizable_read()
    shutil.move(cluster.directory / "3", cluster.directory / "aside")
    wait_for_voters(cluster.start(3), 1, 2, 5)


def test_removed_id_is_told_that_it_cannot_be_added_again(hosts, cluster):
    leader = cluster.engines[1]
    cluster.stop(3)
    leader.remove(3)
    # For a few seconds, the members still dial a removed id, and tell it that it was removed.
    wait_until(lambda: all(id != 3 for engine in cluster.engines.values() for id, *_ in engine._host.peers(-1)))
    empty = hosts.start("empty", 3, cluster.addresses)
    assert "members add" not in wait_for_notice(leader, "refuses", "its id cannot be used again")
    # The host itself cannot tell a removed id from a new one.
    notice = wait_for_notice(empty, "outside", "a removed id cannot be added again")
    assert "if this id is new, add it with" in notice


@pytest.mark.long
def test_status_names_two_processes_with_one_id(tmp_path):
    def status(*addresses):
        return subprocess.run(
            [*TENURE, "status", "--timeout", "30", *addresses],
            capture_output=True,
            text=True,
            timeout=HANG_S,
            check=False,
        ).stdout

    with ServedCluster(tmp_path, 1, config=FAILOVER, front_ends=()) as cluster:
        admin, other_admin = cluster.address(1, "admin"), new_address()
        assert "report the id" not in status(admin, admin.replace("127.0.0.1", "localhost"))
        cluster.arguments[9] = [*cluster.arguments[1], "--directory", str(tmp_path / "9")]
        cluster.arguments[9] += ["--peer", new_address(), "--admin", other_admin]
        cluster.start(9)
        (line,) = (line for line in status(admin, other_admin).splitlines() if "report the id" in line)
    assert line.startswith("2 processes report the id of member 1")
    assert admin in line
    assert other_admin in line


def test_notices_stay_if_the_member_closes_while_their_details_are_fetched(hosts, cluster, monkeypatch):
    def closed(*_):
        raise errors.Closed("closed")

    cluster.engines[1].remove(3)
    text = wait_for_notice(cluster.engines[3], "removed")
    status = cluster.engines[3]._membership_status
    monkeypatch.setattr(status, "_with_groups_in_need", closed)
    status.refresh()
    assert wait_for_notice(cluster.engines[3], "removed") == text
