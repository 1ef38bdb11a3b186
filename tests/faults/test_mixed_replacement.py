"""A lost disk is replaced automatically, whether the leader or the empty process runs an older release."""

import os
import shutil
import struct

import pytest
from tests.faults.conftest import LONG
from tests.faults.previous import previous_commit, previous_packages
from tests.harness.frame_tap import FrameTap
from tests.harness.ports import free_addresses
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.skipif(
    not (LONG or "TENURE_FAULTS_PREVIOUS" in os.environ), reason="compiles another commit: make mixed"
)

LEADER, LOST = 1, 3
INDEX_OFFSET = 32  # in a Raft message


@pytest.mark.uninstrumented
@pytest.mark.timeout(900)  # includes compile time
@pytest.mark.parametrize("moves", [False, True], ids=["same address", "new address"])
@pytest.mark.parametrize("older", [LEADER, LOST], ids=["older leader", "older empty process"])
def test_lost_disk_is_replaced_beside_an_older_release(tmp_path, older, moves):
    cluster = ProcessCluster(tmp_path)
    cluster.packages[older] = previous_packages(previous_commit())
    with cluster:
        cluster.lead_with(LEADER)
        assert cluster.ask(LEADER, op="set", key="k", value="v")["status"] == "ok"
        cluster.converge()
        cluster.kill(LOST)
        shutil.rmtree(cluster.directories[LOST])
        if moves:
            cluster.addresses[LOST] |= free_addresses([LOST])
        cluster.start(LOST)
        wait_until(lambda: cluster.ask(LEADER, op="group")["voters"] == [1, 2, 4], "member 4 votes")
        assert cluster.ask(LOST, op="get", key="k")["out"] == "v"


@pytest.mark.uninstrumented
@pytest.mark.timeout(900)  # includes compile time
def test_older_release_opens_the_directories_of_a_replacement_that_was_interrupted(tmp_path):
    """The roster marks the voter, and the successor has only its first entries and a vote floor."""
    cluster = ProcessCluster(tmp_path, network="proxy")
    older = previous_packages(previous_commit())
    with cluster:
        cluster.lead_with(LEADER)
        for number, size in enumerate([500_000] * 4 + [1] * 200):  # more than one append, and too many for a promotion
            assert cluster.ask(LEADER, op="set", key=f"k{number}", value="v" * size)["status"] == "ok"
        cluster.kill(LOST)
        shutil.rmtree(cluster.directories[LOST])
        tap = FrameTap(cluster.network.directions[LEADER, LOST])

        def pass_appends_until_the_first_entries(frame):
            if frame.name == "MsgApp" and struct.unpack_from("<Q", frame.payload, INDEX_OFFSET) == (0,):
                tap.drop("MsgApp")
            return [frame]

        tap.change = pass_appends_until_the_first_entries
        cluster.start(LOST)
        wait_until(lambda: 0 < cluster.status(LOST)["applied"] < 10)
        assert cluster.ask(LEADER, op="group")["voters"] == [1, 2, 3]
        for id in cluster.running():
            cluster.kill(id)
        tap.drop()
        cluster.packages |= dict.fromkeys(cluster.directories, older)
        cluster.start_all()
        cluster.lead_with(LEADER)
        wait_until(lambda: cluster.ask(LEADER, op="group")["voters"] == [1, 2, 4], "member 4 votes")
        assert cluster.ask(LOST, op="get", key="k203")["out"] == "v"
