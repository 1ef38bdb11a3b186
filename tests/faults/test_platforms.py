"""Members on different machines choose the default for `reads` by their platforms (hazard H09)."""

from typing import Any
lazy from pathlib import Path

import pytest
from tests.harness import netns
from tests.harness.platforms import AZURE, KVM, Platform
from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import HANG_S, wait_until

pytestmark = pytest.mark.uninstrumented  # `unshare` cannot run with a sanitizer's library


class ClusterOnPlatforms(ProcessCluster):
    """Members that leave `reads` unset, each on its own machine."""

    def __init__(self, folder: Path, *platforms: Platform) -> None:
        if not netns.available():
            pytest.skip("network namespaces need root and `ip`")
        super().__init__(folder, len(platforms), network="netns")
        enter_network = self.network.command
        self.network.command = lambda id: [*enter_network(id), *platforms[id - 1].launcher(folder / f"sys-{id}")]

    def settings(self, id: int) -> dict[str, Any]:
        return super().settings(id) | {"reads": None}


def test_isolated_leader_on_azure_answers_no_read(tmp_path):
    """A leader whose clock has stood still cannot tell this situation from one in which it has a successor."""
    with ClusterOnPlatforms(tmp_path, AZURE, AZURE, AZURE) as cluster:
        leader = cluster.leader_id()
        assert cluster.ask(leader, op="set", key="password", value="old", timeout=HANG_S)["status"] == "ok"
        assert cluster.ask(leader, op="get", key="password", mode="lease", timeout=HANG_S)["status"] == "ok"
        cluster.network.cut(*((leader, other) for other in cluster.others(leader)))
        assert cluster.ask(leader, op="get", key="password", mode="lease", timeout=0.3)["status"] != "ok"
        assert '`reads` defaults to "read_index"' in cluster.log(leader).read_text()


def test_mixed_group_has_a_lease_only_while_the_member_on_kvm_leads(tmp_path):
    with ClusterOnPlatforms(tmp_path, KVM, AZURE, AZURE) as cluster:
        for leader, value in ((1, "first"), (2, "second"), (1, "third")):
            cluster.lead_with(leader)
            assert cluster.ask(leader, op="set", key="key", value=value, timeout=HANG_S)["status"] == "ok"
            for id in cluster.members:
                assert cluster.ask(id, op="get", key="key", mode="lease", timeout=HANG_S)["out"] == value
            if leader == 1:  # only the promises of members on Azure can complete its majority
                wait_until(lambda: cluster.status(1)["lease_ns"])
            else:
                assert [cluster.status(id)["lease_ns"] for id in cluster.members] == [0, 0, 0]


def test_member_on_loopback_cannot_gain_a_voter_on_another_machine(tmp_path):
    """That is why it may keep the lease that it chose when it started."""
    cluster = ClusterOnPlatforms(tmp_path, AZURE, AZURE)
    local, remote = cluster.addresses[1][1].replace(netns.Namespaces.host(1), "127.0.0.1"), cluster.addresses[2][2]
    cluster.addresses[1] = {1: local}
    cluster._founders = (1,)
    try:
        cluster.start_all()
        wait_until(lambda: cluster.status(1)["lease_ns"])
        learner = {"change": "ADD_LEARNER", "id": 2, "address": remote}
        assert cluster.ask(1, op="change", changes=[learner], timeout=HANG_S)["status"] == "ok"
        answer = cluster.ask(1, op="change", changes=[{"change": "PROMOTE", "id": 2}], timeout=1)
        assert answer["status"] != "ok"
        assert cluster.ask(1, op="group")["voters"] == [1]
    finally:
        cluster.close()
