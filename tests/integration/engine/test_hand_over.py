"""Transfers of leadership that succeed or fail. The caller learns the result quickly."""

from __future__ import annotations

import asyncio

import pytest

from tenure.errors import InvalidArgument, NotLeader, ProposalRefused


def in_threads(engine, target):
    return engine.transfer_leadership(target)


def awaited(engine, target):
    return asyncio.run(engine.aio.transfer_leadership(target))


@pytest.mark.parametrize("transfer", [in_threads, awaited])
def test_the_chosen_member_leads(three, transfer):
    for _ in range(20):
        leader = three.leading_engine()
        target = next(id for id in three.engines if id != leader.member_id)
        assert transfer(leader, target) == target


@pytest.mark.parametrize("transfer", [in_threads, awaited])
def test_a_target_that_is_gone_is_given_up_after_an_election_timeout(three, transfer):
    leader = three.leading_engine()
    target = next(id for id in three.engines if id != leader.member_id)
    three.kill(target)
    leader.propose(b"what=the target misses")
    with pytest.raises(ProposalRefused, match="did not take over"):  # at the caller's limit it would be `Timeout`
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
