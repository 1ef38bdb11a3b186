"""What an engine reports about itself: its indexes, its lease, its health and its group."""

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from unittest import mock

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import NO_ELECTIONS, STABLE
from tests.harness.waiting import wait_until

from tenure._core.clock import granularity_ns, now_ns
from tenure.coordinator import Coordinator
from tenure.engine import State
from tenure.engine.protocol import healthy
from tenure.errors import Closed, Timeout

from .situations import without_a_leader


@pytest.fixture(scope="module")
def two_groups():
    with LocalCluster(2, groups=2) as cluster:
        yield cluster


def test_the_status_distinguishes_logged_committed_and_applied_entries(clusters):
    cluster = clusters(2, config=NO_ELECTIONS)
    leader = cluster.engines[1]
    applied = cluster.engines[2].propose(b"a=1").index
    cluster.machines[1].gate.clear()
    with ThreadPoolExecutor() as pool:
        try:
            pool.submit(leader.propose, b"a=2")
            wait_until(lambda: leader.status().commit_index > applied)
            cluster.kill(2)
            pool.submit(leader.propose, b"a=3")
            wait_until(lambda: leader.status().last_index > applied + 1)
            status = leader.status()
            assert (status.first_index, status.applied_index, leader.applied_index) == (1, applied, applied)
            assert (status.commit_index, status.last_index) == (applied + 1, applied + 2)
        finally:
            cluster.machines[1].gate.set()
            cluster.kill(1)


def test_follower_reports_the_leader_after_an_election(clusters):
    cluster = clusters(2, config=replace(NO_ELECTIONS, promise_s=0.3))
    follower = without_a_leader(cluster)
    assert (follower.leader, follower.status().leader, follower.status().leader_address) == (None, None, None)
    cluster.start(1)
    cluster.elect(1)
    term, status = follower.propose(b"a=1").term, follower.status()
    assert (status.member_id, status.state, status.term, status.failure) == (2, State.FOLLOWER, term, None)
    assert (follower.leader, status.leader, status.leader_address) == (1, 1, cluster.addresses[1])
    assert status.counters.keys().isdisjoint({"term", "role", "last_index", "member_id", "silent_leader"})
    assert repr(Coordinator(follower)) == "<Coordinator over <NativeEngine member 2 follower>>"


def test_status_shows_leader_lease_and_follower_grant(clusters):
    cluster = clusters(2, config=replace(STABLE, reads="everywhere"))
    leader, follower = cluster.engines[1], cluster.engines[2]
    wait_until(lambda: follower.lease_read() and follower.status().grant_remaining_ns)
    assert (follower.status().lease_remaining_ns, leader.status().grant_remaining_ns) == (0, 0)
    assert Coordinator(follower).lease_remaining_ns == 0
    with Coordinator(leader, close_engine=False) as coordinator:
        assert 0 < coordinator.lease_remaining_ns <= leader.lease_duration_ns
    assert coordinator.lease_remaining_ns == 0


def test_last_quorum_ack_is_reported_only_while_the_lease_is_valid(clusters, monkeypatch):
    began_ns = now_ns()
    leader = clusters(2).engines[1]
    assert leader.lease_duration_ns == STABLE.lease_ns - max(1, granularity_ns())
    wait_until(lambda: leader.last_quorum_ack_ns > began_ns)
    assert leader.last_quorum_ack_ns <= now_ns()
    for clock_ns in (0, now_ns() + 3600 * 10**9):  # an unreadable clock, and one that is past the lease's end
        monkeypatch.setattr("tenure.engine.group.now_ns", mock.Mock(return_value=clock_ns))
        assert leader.last_quorum_ack_ns == 0


@pytest.mark.parametrize(
    "gauge",
    [{"has_caught_up": 0}, {"hung_index": 7}, {"unreachable_leader": 1}, {"silent_leader": 1}, {"log_is_stalled": 1}],
    ids=str,
)
def test_any_host_problem_marks_the_member_unhealthy(two_groups, gauge):
    member = two_groups.engines[2].groups[1]
    wait_until(lambda: healthy(member))
    gauges = member._core.gauges() | gauge
    with mock.patch.object(member, "_core", wraps=member._core) as core:
        core.gauges.return_value = gauges
        assert not healthy(member)


def test_secondary_group_reports_its_members_and_no_notices(two_groups):
    for engine in two_groups.engines.values():
        member = engine.groups[1]
        leader, members = member.wait_for_leader(), member.configuration().members
        assert {peer.id: peer.address for peer in members} == two_groups.addresses
        assert [peer.id for peer in members if peer.leader] == [leader]
        assert member.status().notices == ()


def test_unanswered_configuration_query_raises_timeout_or_closed():
    with LocalCluster(1, groups=2) as cluster:
        member = cluster.engines[1].groups[1]
        with mock.patch.object(member, "_core", wraps=member._core) as core:
            core.members.return_value = None
            with pytest.raises(Timeout):
                member.configuration()
            core.members.side_effect = lambda _: member.close()
            with pytest.raises(Closed):
                member.configuration()
        for report in (member.configuration, member.status, member.history):
            with pytest.raises(Closed):
                report()
