"""A lost disk is replaced automatically, whether the leader or the empty process runs an older release."""

from __future__ import annotations

import os
import shutil

import pytest
from tests.faults.conftest import LONG
from tests.faults.previous import previous_commit, previous_packages
from tests.harness.ports import free_addresses
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.skipif(
    not (LONG or "TENURE_FAULTS_PREVIOUS" in os.environ), reason="compiles another commit: make mixed"
)

LEADER, LOST = 1, 3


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
