"""The test cluster and pytest fixtures in `tenure.testing`."""

import contextlib
import dataclasses
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.frame_tap import FrameTap
from tests.harness.local_cluster import LocalCluster
from tests.harness.network import Network
from tests.harness.timing import FAILOVER, NO_ELECTIONS, STABLE
from tests.harness.waiting import HANG_S, wait_until

from tenure.errors import InvalidArgument, Timeout
from tenure.testing import Cluster


def test_three_members_are_ready_before_an_election_timeout(tenure_cluster):
    tenure_cluster.leader["colour"] = b"green"
    assert [store["colour"] for store in tenure_cluster.followers] == [b"green", b"green"]
    with Cluster(config=NO_ELECTIONS) as cluster:
        assert len(cluster.stores) == 3


def test_stopped_member_restarts_and_catches_up(tenure_cluster):
    first = tenure_cluster.wait_for_leader(timeout=HANG_S)
    tenure_cluster.leader["colour"] = b"green"
    tenure_cluster.stop(first)
    assert tenure_cluster.wait_for_leader(timeout=HANG_S) != first
    tenure_cluster.leader["colour"] = b"blue"
    with pytest.raises(InvalidArgument, match="already running"):
        tenure_cluster.start(tenure_cluster.wait_for_leader(timeout=HANG_S))
    tenure_cluster.start(first)
    assert tenure_cluster.stores[first].get("colour", timeout=HANG_S) == b"blue"


def test_new_leader_is_elected_after_a_kill(tenure_cluster):
    killed = tenure_cluster.wait_for_leader(timeout=HANG_S)
    tenure_cluster.stop(killed, graceful=False)
    assert tenure_cluster.wait_for_leader(timeout=HANG_S) != killed


@pytest.mark.parametrize("groups", [1, 2])
def test_an_isolated_leader_is_replaced_serves_no_stale_read_and_rejoins(groups):
    with Cluster(config=FAILOVER, groups=groups) as cluster:
        cut = cluster.wait_for_leader()
        cluster.stores[cut]["colour"] = b"red"
        with cluster.isolated(cut):
            assert cluster.wait_for_leader() != cut
            cluster.leader["colour"] = b"green"
            with pytest.raises(Timeout):
                cluster.stores[cut].get("colour", timeout=0.3)
            assert cluster.stores[cut].get("colour", max_age=3600) == b"red"
        assert cluster.stores[cut]["colour"] == b"green"


def test_a_holder_on_an_isolated_member_loses_its_lock():
    with Cluster(config=FAILOVER) as cluster:
        held = cluster.stores[2].lock("door", ttl=1).acquire()
        with cluster.isolated(2), cluster.stores[3].lock("door", ttl=HANG_S, timeout=HANG_S):
            assert held.lost.is_set()


def test_isolation_outlasts_a_restart_and_an_inner_block():
    with Cluster(config=STABLE) as cluster, cluster.isolated(3):
        with cluster.isolated(3):
            cluster.stop(3, graceful=False)
            cluster.start(3)
        cluster.leader["colour"] = b"green"
        with pytest.raises(Timeout):
            cluster.stores[3].get("colour", timeout=0.3)
        cluster.stores[3].close(graceful=False)


def test_isolating_an_unknown_member_is_refused(tenure_cluster):
    with pytest.raises(InvalidArgument, match="id: expected 1 to 3, got 4"), tenure_cluster.isolated(4):
        pass


def test_tenure_store_fixture_provides_a_working_store(tenure_store):
    tenure_store["colour"] = b"green"
    assert tenure_store["colour"] == b"green"


def test_cluster_accepts_a_custom_state_machine():
    class Upper:
        def apply(self, batch):
            return [command.data.upper() for command in batch]

    with Cluster(2, machine=Upper, config=STABLE) as cluster:
        leader = cluster.engines[cluster.wait_for_leader()]
        assert leader.propose(b"a").value == b"A"
        assert isinstance(leader.state_machine, Upper)
        assert not cluster.stores


def test_cluster_removes_its_directory_on_exit():
    with Cluster(1) as cluster:
        folder = cluster.directory
        assert (folder / "1" / "identity").exists()
    assert not folder.exists()


def test_unused_fixtures_do_not_import_the_engine(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import sys\n"
        "def test_it(request):\n"
        "    assert request.config.pluginmanager.has_plugin('tenure')\n"
        "    assert not [name for name in sys.modules if name.startswith(('tenure._core', 'tenure.engine'))]\n"
    )
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "no:hypothesispytest", str(tmp_path)],
        cwd=tmp_path, capture_output=True, text=True, check=False, timeout=HANG_S,
    )  # fmt: skip
    assert result.returncode == 0, result.stdout


@pytest.mark.parametrize("late_group", [0, 1])
def test_cluster_is_ready_only_once_every_group_can_outlive_its_first_leader(late_group):
    config = dataclasses.replace(FAILOVER, reads="read_index")  # in the first group, a lease would prove a commit
    with Network() as network, contextlib.ExitStack() as stack:
        taps = [FrameTap(network.directions[1, id]) for id in (2, 3)]
        for tap in taps:  # before the members start, since they found the groups by themselves
            tap.change = lambda one: [] if (one.name, one.group) == ("MsgApp", late_group) else [one]
        cluster = stack.enter_context(LocalCluster(groups=2, config=config, network=network, is_elected=False))
        with ThreadPoolExecutor(1) as pool:
            founding = pool.submit(Cluster._found, cluster)
            # The leader repeats its first append after each heartbeat, so the group has had its leader for a while.
            wait_until(lambda: sum(one.group == late_group for one in taps[0].seen["MsgApp"]) >= 5)
            was_ready = founding.done()
            for tap in taps:
                tap.drop()
            founding.result()
        assert not was_ready
        cluster.kill(1)
        for number in range(2):
            wait_until(lambda number=number: cluster.engines[2].groups[number].leader in (2, 3))
