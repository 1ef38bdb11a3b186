"""Nothing is leased while a member runs the last release, which would ignore the leases."""

import os

import pytest
from tests.faults.conftest import LONG
from tests.faults.previous import previous_commit, previous_packages
from tests.harness.process_cluster import PACKAGES, ProcessCluster
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api.read_mostly import LeaseState

pytestmark = [
    pytest.mark.skipif(
        not (LONG or "TENURE_FAULTS_PREVIOUS" in os.environ), reason="compiles another commit: make mixed"
    ),
    pytest.mark.timeout(900),
]


def test_leases_begin_after_the_upgrade_and_end_with_a_downgrade(tmp_path):
    previous = previous_packages(previous_commit())
    with ProcessCluster(tmp_path, packages=previous) as cluster:

        def restart(id: int, packages) -> None:
            cluster.stop(id)
            cluster.packages[id] = packages
            cluster.start(id)
            cluster.catch_up(id)

        def expect(state: LeaseState, leader: int) -> None:
            cluster.lead_with(leader)
            wait_until(lambda: reader.get("f/count") and reader._backend.leases.states[b"f/"] is state, state.name)
            assert writer.increment("f/count") == int(reader["f/count"])

        addresses = [f"127.0.0.1:{port}" for port in cluster.redis_ports.values()]
        with (
            tenure.connect(addresses, timeout=HANG_S, read_mostly=["f/"]) as reader,
            tenure.connect(addresses, timeout=HANG_S) as writer,
        ):
            writer.increment("f/count")
            expect(LeaseState.NO_ANSWER, 1)
            for id in (2, 3):
                restart(id, PACKAGES)
            expect(LeaseState.UPGRADE_TRIAL, 2)
            restart(1, PACKAGES)
            expect(LeaseState.LEASED, 2)
            restart(3, previous)
            expect(LeaseState.UPGRADE_TRIAL, 2)
            expect(LeaseState.NO_ANSWER, 3)
        cluster.converge()
