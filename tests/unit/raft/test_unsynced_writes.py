"""A message says nothing that a crash could take back (lease rule 26)."""

import dataclasses

import pytest

from tenure._dev.raft.node import HardState, Message, RawNode

from .group import Group
from .members import NOW, VOTERS, append, elect, flush, member


def kinds(messages):
    return [message.type for message in messages]


def test_vote_requests_leave_before_the_new_term_is_durable():
    node = member()
    node.campaign(NOW)
    ready = node.ready()
    assert ready.hard_state.term == 2
    assert kinds(ready.messages) == ["MsgVote", "MsgVote"]


@pytest.mark.parametrize(
    ("pre_vote", "reply", "waiting", "winning"),
    [
        (False, "MsgVoteResp", "StateCandidate", "StateLeader"),
        (True, "MsgPreVoteResp", "StatePreCandidate", "StateCandidate"),
    ],
    ids=["votes", "pre-votes"],
)
def test_h68_majority_of_peers_wins_only_after_the_candidates_own_sync(pre_vote, reply, waiting, winning):
    node = member(pre_vote=pre_vote)
    node.campaign(NOW)
    unsynced = node.ready()
    node.step(Message(reply, from_=2, to=1, term=2), NOW)
    node.step(Message(reply, from_=3, to=1, term=2), NOW)
    assert node.role == waiting
    node.appended(unsynced.number, NOW)
    assert node.role == winning


def test_appends_leave_before_the_leaders_own_sync():
    node = member()
    elect(node)
    ready = node.ready()
    assert ready.entries
    assert [message.entries for message in ready.messages] == [ready.entries] * 2


def follower_with_an_unsynced_entry(**options):
    """Return the member, and the number of the Ready that has entry 11."""
    node = member(**options)
    node.step(append(1, 10, 1, 1), NOW)
    return node, node.ready().number


@pytest.mark.parametrize(("pre_vote", "request_kind"), [(False, "MsgVote"), (True, "MsgPreVote")])
def test_h69_election_timeout_starts_no_campaign_until_the_log_is_durable(pre_vote, request_kind):
    node, unsynced = follower_with_an_unsynced_entry(pre_vote=pre_vote)
    for _ in range(100):
        node.tick(NOW)
    assert (node.role, node.term) == ("StateFollower", 1)
    node.appended(unsynced, NOW)
    while node.role == "StateFollower":
        node.tick(NOW)
    assert {(message.type, message.index) for message in node.ready().messages} == {(request_kind, 11)}


def test_h69_target_of_a_transfer_campaigns_as_soon_as_its_log_is_durable():
    node, unsynced = follower_with_an_unsynced_entry(pre_vote=True)
    node.step(Message("MsgTimeoutNow", from_=2, to=1, term=1, release_term=1), NOW)
    assert node.role == "StateFollower"
    node.appended(unsynced, NOW)
    assert {(message.type, message.release_term) for message in node.ready().messages} == {("MsgVote", 1)}


@pytest.mark.parametrize(("is_synced", "role"), [(True, "StateCandidate"), (False, "StateFollower")])
def test_h69_leader_stands_again_after_a_failed_transfer_only_with_a_durable_log(is_synced, role):
    node = member(promise_ns=1_000_000)
    elect(node)
    ready = node.ready()
    if is_synced:
        node.appended(ready.number, NOW)
    node.step(Message("MsgAppResp", from_=2, to=1, term=2, index=node.last_index), NOW)
    node.transfer(2, NOW)
    assert "MsgTimeoutNow" in kinds(node.ready().messages)
    while node.role == "StateLeader":
        node.tick(NOW)
    assert node.role == role


@pytest.mark.parametrize(("silent_ticks", "replies"), [(9, []), (10, [False]), (25, [False])])
def test_h70_founder_without_entries_ignores_candidates_only_while_it_hears_its_leader(silent_ticks, replies):
    voted = HardState(term=1, vote=1, founders=7)
    node = RawNode(2, voters=VOTERS, hard_state=voted, found_by_all=True, election_ticks=10, heartbeat_ticks=1)
    node.step(Message("MsgHeartbeat", from_=1, to=2, term=1, to_voter=True), NOW)
    flush(node)
    for _ in range(silent_ticks):
        node.tick(NOW)
    node.step(Message("MsgPreVote", from_=1, to=2, term=2, index=1, log_term=1), NOW)
    assert [reply.reject for reply in flush(node)] == replies


@pytest.mark.parametrize("kind", ["MsgHeartbeat", "MsgApp"])
def test_h71_report_of_lost_entries_waits_for_the_note_of_the_loss(kind):
    group = Group()
    node, last = group[2], group[2].last_index
    fields = {"term": node.term, "nonce": node.group_nonce, "word_term": node.term, "word_index": last + 5}
    node.step(Message(kind, from_=1, to=2, to_voter=True, **fields), group.now)
    ready = node.ready()
    assert ready.must_sync
    assert ready.hard_state.word_index == last + 5
    assert ready.messages == []
    assert [reply.refusal for reply in ready.after_append] == ["Behind"]


@pytest.mark.parametrize("founders", [(1,), (1, 2), VOTERS])
def test_h72_group_forms_although_a_full_disk_stored_the_nonce_without_the_first_entry(founders):
    group = Group(founders)
    group.hard_states[1] = dataclasses.replace(group.hard_states[1], commit=0)
    assert group.hard_states[1].group_nonce != 0
    group.start(1, [])
    for id in founders[1:]:  # they have voted, and have heard nothing since
        group.hard_states[id] = dataclasses.replace(group.hard_states[id], commit=0, group_nonce=0)
        group.start(id, [])
    assert group.elect_another() == 1
    assert all(group[id].commit > 0 for id in founders)
