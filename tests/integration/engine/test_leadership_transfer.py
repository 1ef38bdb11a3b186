"""Transfers of leadership that succeed or fail. The caller learns the result quickly."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.network import Network
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import wait_until

from tenure.engine import State
from tenure.errors import InvalidArgument, NotLeader, ProposalRefused


def in_threads(engine, target):
    return engine.transfer_leadership(target)


def awaited(engine, target):
    return asyncio.run(engine.aio.transfer_leadership(target))


@pytest.mark.parametrize("transfer", [in_threads, awaited])
def test_transfer_makes_the_target_the_leader(three, transfer):
    for _ in range(20):
        leader = three.leading_engine()
        target = next(id for id in three.engines if id != leader.member_id)
        assert transfer(leader, target) == target


@pytest.mark.parametrize("transfer", [in_threads, awaited])
def test_transfer_to_a_dead_member_is_aborted_after_an_election_timeout(three, transfer):
    leader = three.leading_engine()
    target = next(id for id in three.engines if id != leader.member_id)
    three.kill(target)
    leader.propose(b"what=the target misses")
    with pytest.raises(ProposalRefused, match="did not take over"):  # not the caller's own `Timeout`
        transfer(leader, target)
    assert leader.propose(b"the leader=leads on").index > 0
    assert three.leading_engine() is leader


def test_a_transfer_to_an_invalid_target_or_from_a_follower_is_refused(three):
    leader = three.leading_engine()
    for target in (leader.member_id, 99):
        with pytest.raises(InvalidArgument):
            leader.transfer_leadership(target)
    with pytest.raises(NotLeader):
        three.following_engines()[0].transfer_leadership(leader.member_id)


@pytest.mark.parametrize("link", [(2, 3), (3, 2)], ids=["request", "answer"])
def test_vote_lost_in_a_disconnect_is_retried_without_an_election_timeout(clusters, link):
    with Network() as network, ThreadPoolExecutor() as pool:
        cluster = clusters(4, config=NO_ELECTIONS, network=network)
        leader, successor, voter = (cluster.engines[id] for id in (1, 2, 3))
        written = leader.propose(b"a=1").index
        wait_until(lambda: min(successor.applied_index, voter.applied_index) >= written)
        wait_until(lambda: all(peer.connected for one in (leader, successor, voter) for peer in one.peers()))
        network.cut((2, 4), link)  # so the successor needs the third member's vote
        transfer = pool.submit(leader.transfer_leadership, 2)
        wait_until(lambda: successor.state is State.CANDIDATE)
        wait_until(lambda: link == (2, 3) or voter.status().term == successor.status().term)
        network.drop(link)
        network.heal(link)
        wait_until(lambda: successor.state is State.LEADER)
        network.heal()
        assert transfer.result() == 2
