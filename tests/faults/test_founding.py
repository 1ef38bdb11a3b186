"""Bootstrapping a group, and rejoining it with an empty or outdated data directory.

Tests rules 9 to 11 of docs/internals/lease-safety.md with real processes. If empty or outdated directories were
trusted, each scenario would lose an acknowledged write or create a second group.
"""

import contextlib
import shutil
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.harness.ports import free_ports
from tests.harness.process_cluster import ProcessCluster
from tests.harness.timing import FAILOVER, STABLE
from tests.harness.waiting import wait_until

QUIET_S = 3 * FAILOVER.election_timeout_s  # long enough for an incorrect bootstrap or vote to show up


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    """Three members that are not started yet."""
    one = ProcessCluster(tmp_path, config=FAILOVER)
    with contextlib.closing(one):
        yield one


def start_all(cluster: ProcessCluster) -> int:
    """Start all three, and return the leader."""
    cluster.start_all()
    return cluster.leader_id()


def write(cluster: ProcessCluster, key: str, value: str, *, among: tuple[int, ...] | None = None) -> None:
    """Retry the write until it is acknowledged."""

    def acknowledged() -> bool:
        leader = cluster.leader_id(among=among)
        return bool(cluster.ask(leader, op="set", key=key, value=value)["status"] == "ok")

    wait_until(acknowledged, f"{key} is written")


def read(cluster: ProcessCluster, id: int, key: str) -> Any:
    """A linearizable read through this member."""
    return wait_until(
        lambda: (found := cluster.ask(id, op="get", key=key, timeout=2.0))["status"] == "ok" and found,
        f"member {id} answers",
    )["out"]


def notices(cluster: ProcessCluster, id: int) -> dict[str, str]:
    status = cluster.status(id)
    return {} if status is None else status["notices"]


def told(cluster: ProcessCluster, id: int, code: str) -> str:
    """Wait until a member reports this notice about itself or another member."""
    return str(wait_until(lambda: notices(cluster, id).get(code), f"member {id} says {code}"))


def lose_disk(cluster: ProcessCluster, id: int) -> None:
    cluster.kill(id)
    shutil.rmtree(cluster.directories[id])


def group_of(cluster: ProcessCluster, id: int) -> tuple[int, ...]:
    return tuple(cluster.ask(id, op="group")["voters"])


# ------------------------------------------------------------------------------------------------------------- founding


def test_bootstrap_waits_for_all_founders_and_reports_the_missing_ones(cluster: ProcessCluster) -> None:
    cluster.start(2)
    assert "members 1 and 3 " in told(cluster, 2, "founds")
    cluster.start(1)
    wait_until(
        lambda: all("waiting for member 3 " in notices(cluster, id).get("founds", "") for id in (1, 2)),
        "both say that only 3 is missing",
    )
    time.sleep(QUIET_S)
    assert not cluster.leaders((1, 2)), "two of three founders are a majority, and not enough"
    cluster.start(3)
    write(cluster, "k", "v")
    assert [read(cluster, id, "k") for id in cluster.members] == ["v"] * 3
    wait_until(lambda: not any(notices(cluster, id) for id in cluster.members), "nobody waits any more")


@pytest.mark.parametrize("restarted", [False, True])
def test_members_added_only_in_settings_do_not_bootstrap_a_second_group(
    cluster: ProcessCluster, restarted: bool
) -> None:
    everybody = cluster.addresses[1]
    cluster.addresses[1] = {1: everybody[1]}
    cluster.start(1)
    write(cluster, "money", "100", among=(1,))
    if restarted:
        cluster.stop(1)
        cluster.addresses[1] = everybody
        cluster.start(1)
    cluster.start_all((2, 3))
    for id in (2, 3):
        advice = told(cluster, id, "outside")
        assert f'add_voter({id}, "{everybody[id]}")' in advice
        assert f"`tenure members add {id} {everybody[id]}`" in advice
    assert "does not belong to the group" in told(cluster, 1, "refuses")
    time.sleep(QUIET_S)
    assert list(cluster.leaders()) == [1]
    assert read(cluster, 1, "money") == "100"
    # Add them as the notice suggests.
    for id in (2, 3):
        cluster.change({"change": "ADD_VOTER", "id": id, "address": everybody[id]})
    assert [read(cluster, id, "money") for id in cluster.members] == ["100"] * 3
    cluster.kill(1)
    assert read(cluster, cluster.leader_id(among=(2, 3)), "money") == "100"


def test_wiped_founder_stops_its_duplicate_group_and_can_rejoin(
    cluster: ProcessCluster,
) -> None:
    everybody = cluster.addresses[1]
    cluster.addresses[1] = {1: everybody[1]}
    cluster.start(1)
    write(cluster, "money", "100", among=(1,))
    for id in (2, 3):
        cluster.start(id)
        cluster.change({"change": "ADD_VOTER", "id": id, "address": everybody[id]})
    lose_disk(cluster, 1)
    cluster.leader_id(among=(2, 3))
    cluster.start(1)  # it knows no peers, so it bootstraps a new group at once
    wait_until(lambda: (cluster.status(1) or {}).get("failure") == "begun_anew", "it has stopped")
    cluster.stop(1)
    assert "began a new group" in cluster.refused_start(1)
    # Restart it with an empty directory and the full member list.
    shutil.rmtree(cluster.directories[1])
    cluster.addresses[1] = everybody
    cluster.start(1)
    assert read(cluster, 1, "money") == "100"
    wait_until(lambda: group_of(cluster, 1) == (2, 3, 4), "it votes again")


# ----------------------------------------------------------------------------------------------------------- lost disks


def test_no_leader_is_elected_after_two_of_three_disks_are_lost(cluster: ProcessCluster) -> None:
    keeper = start_all(cluster)
    write(cluster, "k", "v")
    cluster.converge()
    lost = cluster.others(keeper)
    for id in lost:
        lose_disk(cluster, id)
    cluster.start_all(lost)
    for id in lost:
        assert "tenure recover" in told(cluster, id, "lost_disk")
    assert "lost its disk" in told(cluster, keeper, "lost_disk")
    time.sleep(QUIET_S)
    assert not cluster.leaders()
    for id in lost:
        assert cluster.ask(id, op="get", key="k", timeout=0.5)["status"] != "ok"
    cluster.kill(keeper)
    cluster.start(keeper)
    time.sleep(QUIET_S)
    assert not cluster.leaders()


def test_voter_that_lost_its_disk_does_not_vote(cluster: ProcessCluster) -> None:
    """Only the dead leader has the write, so electing another member would lose it."""
    leader = start_all(cluster)
    emptied, behind = cluster.others(leader)
    write(cluster, "k", "old")
    cluster.converge()
    cluster.kill(behind)
    write(cluster, "k", "new")
    lose_disk(cluster, emptied)
    cluster.kill(leader)
    cluster.start_all((emptied, behind))
    told(cluster, emptied, "lost_disk")
    time.sleep(QUIET_S)
    assert not cluster.leaders(), "an empty disk has made a leader that lacks an acknowledged write"
    cluster.start(leader)
    assert read(cluster, leader, "k") == "new"
    wait_until(lambda: 4 in group_of(cluster, leader), "the emptied one is replaced")
    assert emptied not in group_of(cluster, leader)
    assert [read(cluster, id, "k") for id in cluster.members] == ["new"] * 3


def test_member_rejoins_under_a_new_id_after_each_disk_loss(cluster: ProcessCluster) -> None:
    """The member's settings keep the old id."""
    cluster.config = STABLE
    leader = start_all(cluster)
    write(cluster, "k", "v")
    loser = cluster.others(leader)[0]
    others = {id for id in cluster.members if id != loser}
    for new in (4, 5):
        lose_disk(cluster, loser)
        cluster.start(loser)
        wait_until(lambda new=new: set(group_of(cluster, leader)) == {*others, new}, f"member {new} votes")
        status = cluster.status(loser)
        assert status is not None
        assert status["member"] == new
        assert read(cluster, loser, "k") == "v"
        cluster.kill(loser)
        cluster.start(loser)  # its new id is stored in its directory
        wait_until(lambda new=new: (cluster.status(loser) or {}).get("member") == new, "it remembers")
    write(cluster, "k", "w")
    cluster.converge()
    # Reusing a removed member's address must not cause a notice.
    wait_until(lambda: not any(notices(cluster, id) for id in cluster.members), "nobody complains")


def test_wiped_member_waits_for_operator_if_auto_replace_is_off(tmp_path: Path) -> None:
    with ProcessCluster(tmp_path, config=replace(STABLE, replace_lost_members=False)) as cluster:
        leader = cluster.leader_id()
        write(cluster, "k", "v")
        loser = cluster.others(leader)[0]
        lose_disk(cluster, loser)
        cluster.start(loser)
        assert f"replace({loser})" in told(cluster, leader, "lost_disk")
        time.sleep(QUIET_S)
        assert group_of(cluster, leader) == cluster.members
        answer = cluster.ask(leader, op="replace", member=loser)
        assert loser not in answer["voters"]
        assert 4 in answer["voters"]


# ----------------------------------------------------------------------------------------------------------- old copies


def test_member_restored_from_old_copy_catches_up_before_voting(cluster: ProcessCluster, tmp_path: Path) -> None:
    leader = start_all(cluster)
    restored, behind = cluster.others(leader)
    write(cluster, "k", "old")
    copy_directory(cluster, restored, tmp_path / "copy")
    cluster.kill(behind)
    write(cluster, "k", "new")
    cluster.stop(restored)
    shutil.rmtree(cluster.directories[restored])
    shutil.copytree(tmp_path / "copy", cluster.directories[restored])
    cluster.start(restored)
    assert "older copy" in told(cluster, restored, "behind_word")
    cluster.start(behind)
    assert read(cluster, restored, "k") == "new"
    wait_until(lambda: "behind_word" not in notices(cluster, restored), "it votes again")
    cluster.kill(leader)
    assert read(cluster, cluster.leader_id(among=(restored, behind)), "k") == "new"


@pytest.mark.long
def test_stale_directory_copy_cannot_elect_an_outdated_leader(cluster: ProcessCluster, tmp_path: Path) -> None:
    """Two processes run on copies of one directory. Then all members that have the write stop, and the copy is left."""
    leader = start_all(cluster)
    copied, behind = cluster.others(leader)
    write(cluster, "k", "old")
    copy_directory(cluster, copied, tmp_path / "copy")
    cluster.kill(behind)
    write(cluster, "k", "new")
    twin = 9
    (port,) = free_ports(1)
    cluster.identities[twin] = copied
    cluster.directories[twin] = tmp_path / "copy"
    cluster.addresses[twin] = {**cluster.addresses[copied], copied: f"127.0.0.1:{port}"}
    cluster.start(twin)
    assert "stop one of them" in told(cluster, twin, "copied")
    assert "may have been given that id" in told(cluster, twin, "copied")
    assert read(cluster, copied, "k") == "new", "the other one does not notice"
    for id in (twin, copied, leader):
        cluster.kill(id)
    cluster.addresses[twin] = cluster.addresses[copied]
    cluster.start_all((twin, behind))
    assert "older copy" in told(cluster, twin, "behind_word")
    time.sleep(QUIET_S)
    assert not cluster.leaders((twin, behind)), "two members that lack an acknowledged write have made a leader"
    cluster.start(leader)
    assert read(cluster, twin, "k") == "new"
    wait_until(lambda: "behind_word" not in notices(cluster, twin), "it votes again")


def test_copied_directory_is_usable_after_the_original_process_exits(cluster: ProcessCluster, tmp_path: Path) -> None:
    leader = start_all(cluster)
    copied = cluster.others(leader)[0]
    copy_directory(cluster, copied, tmp_path / "copy")
    write(cluster, "k", "v")
    cluster.kill(copied)
    cluster.identities[9] = copied
    cluster.directories[9] = tmp_path / "copy"
    cluster.addresses[9] = cluster.addresses[copied]
    cluster.start(9)
    assert read(cluster, 9, "k") == "v"


def copy_directory(cluster: ProcessCluster, id: int, copy: Path) -> None:
    """Copy a member's directory. The member then restarts, so the copy is one start behind."""
    cluster.converge()
    cluster.stop(id)
    shutil.copytree(cluster.directories[id], copy)
    cluster.start(id)
    cluster.converge()
