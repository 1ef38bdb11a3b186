"""The checks that precede Raft's own rules (lease rules 9 to 11), one message at a time."""

import pytest

from tenure._dev.raft.node import Configuration, HardState, Message, RawNode, Snapshot

from .members import MS, NOW, VOTERS, elect, flush, member

LOST_DISK = 1  # the value of `HardState.founders` that records a lost disk
NONCE = 1000


def empty_member(id, **options):
    return RawNode(id, voters=VOTERS, found_by_all=True, nonce=NONCE, now_ns=NOW, **options)


def founders_digest(**options):
    founder = empty_member(1, **options)
    founder.campaign(NOW)
    return flush(founder)[0].founders


@pytest.mark.parametrize(
    ("kind", "term", "earlier_vote", "rejections", "vote"),
    [
        pytest.param("MsgVote", 3, 3, [False], 1, id="later term"),
        pytest.param("MsgVote", 2, 0, [False], 1, id="same term, not yet voted"),
        pytest.param("MsgVote", 2, 3, [True], 3, id="same term, voted for another member"),
        pytest.param("MsgVote", 2, 1, [], 1, id="repeated request"),
        pytest.param("MsgVote", 1, 0, [True], 0, id="earlier term"),
        pytest.param("MsgPreVote", 2, 0, [True], 0, id="pre-vote for the same term"),
    ],
)
def test_founder_grants_at_most_one_vote_per_term(kind, term, earlier_vote, rejections, vote):
    node = empty_member(2, hard_state=HardState(term=2, vote=earlier_vote))
    node.step(Message(kind, from_=1, to=2, term=term, founders=founders_digest()), NOW)
    assert [reply.reject for reply in flush(node)] == rejections
    assert node.vote == vote


def test_learner_rejects_founding_vote_without_changing_state():
    node = empty_member(4, learners=(4,))
    node.step(Message("MsgVote", from_=1, to=4, term=1, founders=founders_digest(learners=(4,))), NOW)
    assert [reply.reject for reply in flush(node)] == [True]
    assert node.is_blank


@pytest.mark.parametrize(("nonce", "role"), [(NONCE, "StateLeader"), (NONCE - 1, "StateCandidate")])
def test_founding_votes_count_only_for_the_requesting_process(nonce, role):
    node = empty_member(1, pre_vote=False)
    node.campaign(NOW)
    flush(node)
    for voter in (2, 3):
        node.step(Message("MsgVoteResp", from_=voter, to=1, term=node.term, nonce=nonce), NOW)
    assert node.role == role


@pytest.mark.parametrize("has_voted", [False, True])
def test_existing_group_aborts_founding_unless_member_has_voted(has_voted):
    node = empty_member(1, hard_state=HardState(term=1, vote=1, founders=founders_digest()) if has_voted else None)
    node.step(Message("MsgPreVoteResp", from_=2, to=1, term=1, reject=True, refusal="HasEntries"), NOW)
    assert node.is_founding == has_voted


@pytest.mark.parametrize("kind", ["MsgVote", "MsgPreVote", "MsgApp", "MsgHeartbeat", "MsgSnap"])
@pytest.mark.parametrize("is_recorded", [False, True])
def test_voter_that_lost_its_disk_rejects_every_request(kind, is_recorded):
    """Once the loss is recorded, this applies even if the sender treats the member as a learner."""
    node = empty_member(2, hard_state=HardState(founders=LOST_DISK if is_recorded else 0))
    snapshot = Snapshot(10, 1, Configuration(voters=VOTERS)) if kind == "MsgSnap" else None
    node.step(
        Message(kind, from_=1, to=2, term=2, index=10, log_term=1, to_voter=not is_recorded, snapshot=snapshot), NOW
    )
    assert [(reply.reject, reply.refusal) for reply in flush(node)] == [(True, "LostDisk")]
    assert (node.term, node.vote, node.last_index, node.is_founding) == (0, 0, 0, False)


@pytest.mark.parametrize(("refusal", "keeps_leading"), [("", True), ("LostDisk", False)])
def test_wiped_member_does_not_count_towards_quorum(refusal, keeps_leading):
    node = member(found_by_all=True, check_quorum=True)
    elect(node)
    reply = Message("MsgHeartbeatResp", from_=2, to=1, term=node.term, reject=bool(refusal), refusal=refusal)
    for now in range(NOW, NOW + 30 * MS, MS):
        node.step(reply, now)
        node.tick(now)
        flush(node, now)
    assert (node.role == "StateLeader") == keeps_leading


@pytest.mark.parametrize("kind", ["MsgVote", "MsgPreVote"])
@pytest.mark.parametrize(("acknowledged", "is_granted"), [(10, True), (11, False)])
def test_vote_is_withheld_if_the_request_reveals_a_lost_entry(kind, acknowledged, is_granted):
    node = member(found_by_all=True)
    node.step(Message(kind, from_=2, to=1, term=2, index=11, log_term=1, word_term=1, word_index=acknowledged), NOW)
    assert any(not reply.reject for reply in flush(node)) == is_granted
