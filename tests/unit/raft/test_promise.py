"""Tests for followers' promises not to vote, and for the lease that the leader derives from them."""

from typing import Any

import pytest

from tenure._core.lease import Lease
from tenure._dev.raft.changes import Change
from tenure._dev.raft.node import HardState, Message, RawNode

from .members import MS, NOW, append, elect, flush, member

D = 900 * MS
STAMP = 7_000 * MS  # a timestamp from another machine's clock
DURABLE = HardState(term=2, promise_bound_ns=D)
LATER = NOW + D  # end of the post-restart wait


def follower(**options: Any) -> RawNode:
    """Return a follower with a persisted promise bound of D. Its restart wait ends at LATER."""
    return member(hard_state=DURABLE, promise_ns=D, **options)


def heartbeat(term: int = 2, promise_ns: int = D, sender: int = 2) -> Message:
    return Message("MsgHeartbeat", from_=sender, to=1, term=term, stamp_ns=STAMP, promise_ns=promise_ns)


def reply_to(node: RawNode, message: Message, now_ns: int) -> Message:
    node.step(message, now_ns)
    (reply,) = flush(node, now_ns)
    return reply


def granted(node: RawNode, now_ns: int, **fields: int) -> bool:
    request = {"from_": 3, "term": 3, "index": 99, "log_term": 2, **fields}
    before = (node.term, node.lead)
    node.step(Message("MsgVote", to=1, **request), now_ns)
    replies = [each for each in flush(node, now_ns) if each.type == "MsgVoteResp" and not each.reject]
    if not replies:
        assert (node.term, node.lead) == before, "a refusal changed something"
    return bool(replies)


@pytest.mark.parametrize(
    ("asked", "promised"), [(D, D), (D // 2, D // 2), (1, 1), (0, 0), (10_000 * MS, D), (10_000 * MS + 1, 0), (-5, 0)]
)
def test_promise_is_capped_at_the_persisted_bound(asked: int, promised: int) -> None:
    node = follower()
    assert reply_to(node, heartbeat(promise_ns=asked), LATER).promised_ns == promised
    assert node.promise_until_ns == LATER + promised


@pytest.mark.parametrize("message", [heartbeat(), append(2, 10, 1, stamp_ns=STAMP, promise_ns=D)])
def test_reply_includes_echoed_timestamp_promise_and_local_clock(message: Message) -> None:
    reply = reply_to(follower(), message, LATER)
    assert (reply.stamp_ns, reply.promised_ns, reply.peer_clock_ns) == (STAMP, D, LATER)


def test_rejected_append_still_makes_a_promise() -> None:
    reply = reply_to(follower(), append(2, 50, 2, stamp_ns=STAMP, promise_ns=D), LATER)
    assert reply.reject
    assert (reply.stamp_ns, reply.promised_ns) == (STAMP, D)


def test_reply_to_stale_term_has_no_timestamp_or_promise() -> None:
    node = follower(check_quorum=True)
    node.step(heartbeat(term=1), LATER)
    assert [each.stamp_ns for each in flush(node, LATER)] == [0]
    assert node.promise_until_ns == LATER


def test_follower_with_an_unreadable_clock_neither_promises_nor_votes() -> None:
    node = follower()
    reply = reply_to(node, heartbeat(), 0)
    assert (reply.promised_ns, reply.peer_clock_ns) == (0, 0)
    assert not granted(node, 0)


def test_the_first_promise_waits_until_its_bound_is_durable() -> None:
    node = member(promise_ns=D)
    node.step(heartbeat(), NOW)
    ready = node.ready()
    assert [each.promised_ns for each in ready.messages] == [0]
    assert ready.must_sync
    assert ready.hard_state is not None
    assert ready.hard_state.promise_bound_ns == D
    node.step(heartbeat(), NOW)
    assert node.promise_until_ns == 0
    node.appended(ready.number, NOW)
    node.step(heartbeat(), NOW)
    assert node.promise_until_ns == NOW + D


def test_promise_bound_shrinks_only_after_longer_promises_expire() -> None:
    node = follower()
    reply_to(node, heartbeat(), LATER)
    reply_to(node, heartbeat(promise_ns=D // 9), LATER + 1)
    assert node.promise_bound_ns == D
    reply_to(node, heartbeat(promise_ns=D // 9), LATER + D)
    assert node.promise_bound_ns == D
    reply_to(node, heartbeat(promise_ns=D // 9), LATER + 1 + D)
    assert node.promise_bound_ns == D // 9


def test_h04_pending_bound_decrease_caps_new_promises() -> None:
    node = follower()
    reply_to(node, heartbeat(promise_ns=D // 9), LATER)
    node.step(heartbeat(promise_ns=D // 9), LATER + D)
    shrinking = node.ready()
    assert shrinking.hard_state is not None
    assert shrinking.hard_state.promise_bound_ns == D // 9
    # Until the longer bound is synced again, a crash could leave the shorter one on disk, so it caps the promise.
    node.step(heartbeat(), LATER + D)
    growing = node.ready()
    assert [each.promised_ns for each in growing.messages] == [D // 9]
    node.appended(shrinking.number, LATER + D)
    node.step(heartbeat(), LATER + D)
    assert node.promise_until_ns == LATER + D + D // 9
    node.appended(growing.number, LATER + D)
    node.step(heartbeat(), LATER + D)
    assert node.promise_until_ns == LATER + 2 * D


def test_a_promise_never_gets_shorter() -> None:
    node = follower()
    reply_to(node, heartbeat(), LATER)
    reply_to(node, heartbeat(promise_ns=MS), LATER + 1)
    assert node.promise_until_ns == LATER + D


@pytest.mark.parametrize(
    ("fields", "after_ns", "passes"),
    [
        ({}, 0, False),
        ({}, D - 1, False),
        ({}, D, True),
        ({"term": 99}, 0, False),
        ({"from_": 2}, 0, True),  # the promised leader itself
        ({"release_term": 2}, 0, True),
        ({"term": 4, "release_term": 2}, 0, False),  # a release covers only the next term
        ({"term": 3, "release_term": 1}, 0, False),  # release from an earlier leader
        ({"term": 4, "release_term": 3}, 0, True),  # a later election implies that the lease has ended
    ],
)
def test_promise_blocks_votes_until_it_expires_or_is_released(
    fields: dict[str, int], after_ns: int, passes: bool
) -> None:
    node = follower()
    reply_to(node, heartbeat(), LATER)
    assert granted(node, LATER + after_ns, **fields) is passes


def test_promise_survives_term_and_leader_changes() -> None:
    node = follower()
    reply_to(node, heartbeat(), LATER)
    node.forget_leader()
    assert node.lead == 2
    node.step(Message("MsgAppResp", from_=2, to=1, term=7), LATER)  # a higher term: the leader is forgotten
    assert (node.term, node.lead) == (7, 0)
    assert not granted(node, LATER + D - 1, term=8)
    assert granted(node, LATER + D, term=8)


@pytest.mark.parametrize("pre_vote", [False, True])
def test_member_never_campaigns_while_its_promise_is_active(pre_vote: bool) -> None:
    node = follower(pre_vote=pre_vote)
    reply_to(node, heartbeat(), LATER)
    node.campaign(LATER + 1)
    for _ in range(100):
        node.tick(LATER + D - 1)
    node.step(Message("MsgTimeoutNow", from_=2, to=1, term=2, release_term=1), LATER + 1)
    assert (node.role, node.term) == ("StateFollower", 2)
    node.campaign(LATER + D)
    assert node.role == ("StatePreCandidate" if pre_vote else "StateCandidate")


def test_pre_vote_rejection_includes_the_remaining_promise_time() -> None:
    node = follower(pre_vote=True)
    reply_to(node, heartbeat(), LATER)
    node.step(Message("MsgPreVote", from_=3, to=1, term=3, index=99, log_term=2), LATER + 100 * MS)
    (reply,) = flush(node)
    assert (reply.type, reply.reject, reply.remaining_ns) == ("MsgPreVoteResp", True, D - 100 * MS)


def test_learner_does_not_vote_while_its_promise_is_active() -> None:
    node = follower(voters=(2, 3), learners=(1,))
    assert reply_to(node, heartbeat(), LATER).promised_ns == D
    assert not granted(node, LATER + D - 1)


@pytest.mark.parametrize("promise_ns", [0, D])
def test_restarted_member_waits_out_its_persisted_promise_bound(promise_ns: int) -> None:
    node = member(hard_state=DURABLE, promise_ns=promise_ns)
    node.campaign(LATER - 1)
    assert node.role == "StateFollower"
    assert not granted(node, LATER - 1)
    assert not granted(node, LATER - 1, from_=2)  # the promised leader is not persisted
    assert granted(node, LATER)


def test_restart_wait_starts_at_the_first_clock_reading() -> None:
    node = member(hard_state=DURABLE, now_ns=0)
    assert not granted(node, 0)
    node.tick(NOW)
    assert not granted(node, NOW + D - 1)
    assert granted(node, NOW + D)


def test_restart_wait_is_skipped_without_prior_promises() -> None:
    assert granted(member(promise_ns=D), NOW)


@pytest.mark.parametrize(("release_term", "is_granted"), [(1, False), (2, True)])
def test_stale_release_does_not_end_the_restart_wait(release_term: int, is_granted: bool) -> None:
    assert granted(follower(), NOW, term=release_term + 1, release_term=release_term) == is_granted


def test_vote_request_for_the_first_term_is_not_mistaken_for_a_release() -> None:
    node = RawNode(1, voters=(1, 2, 3), hard_state=HardState(promise_bound_ns=D), now_ns=NOW)
    assert not granted(node, NOW, term=1, index=0, log_term=0)
    assert granted(node, LATER, term=1, index=0, log_term=0)


# ---- the leader's side


def leader(**options: Any) -> tuple[RawNode, Lease]:
    lease = Lease()
    node = member(promise_ns=D, lease=lease, **options)
    elect(node)
    flush(node)
    return node, lease


def acknowledge(node: RawNode, sender: int, now_ns: int = NOW, **fields: Any) -> None:
    """Send a reply that, by default, acknowledges the whole log and promises D."""
    answer = {"index": node.last_index, "stamp_ns": NOW, "promised_ns": D, **fields}
    node.step(Message("MsgAppResp", from_=sender, to=1, **{"term": node.term, **answer}), now_ns)


UNIT = 1 << 20


def test_lease_starts_only_after_a_current_term_entry_is_applied() -> None:
    node, lease = leader()
    acknowledge(node, 2)
    assert node.commit == node.own_term_index
    assert lease.expiry_ns == 0
    flush(node)
    assert lease.expiry_ns == (NOW + D * 7 // 9 - 1) // UNIT * UNIT


@pytest.mark.parametrize(
    ("fields", "until"),
    [
        ({}, NOW + D * 7 // 9),
        ({"promised_ns": D // 3}, NOW + D // 3 * 7 // 9),
        ({"stamp_ns": NOW - 100 * MS}, NOW - 100 * MS + D * 7 // 9),
        ({"promised_ns": 0}, None),
        ({"stamp_ns": 0}, None),
        ({"stamp_ns": NOW + 1}, None),  # timestamp from the future
        ({"promised_ns": 10_000 * MS + 1}, None),
        ({"term": 1}, None),
        ({"index": 5, "reject": True, "reject_hint": 5}, NOW + D * 7 // 9),
    ],
)
def test_lease_expiry_is_computed_from_the_replys_timestamp_and_promise(
    fields: dict[str, Any], until: int | None
) -> None:
    node, lease = leader()
    acknowledge(node, 2, promised_ns=0, stamp_ns=0)
    flush(node)
    assert lease.expiry_ns == 0
    acknowledge(node, 2, **fields)
    assert lease.expiry_ns == (0 if until is None else (until - 1) // UNIT * UNIT)


def test_lease_needs_a_majority_of_voters_excluding_learners() -> None:
    lease = Lease()
    node = member(voters=(1, 2, 3, 4, 5), learners=(6,), promise_ns=D, lease=lease)
    node.campaign(NOW)
    flush(node)
    for voter in (2, 3):
        node.step(Message("MsgVoteResp", from_=voter, to=1, term=node.term), NOW)
    flush(node)
    for voter in (2, 3, 4):
        acknowledge(node, voter, promised_ns=0)
    flush(node)
    for sender in (2, 6):
        acknowledge(node, sender)
        assert lease.expiry_ns == 0
    acknowledge(node, 4)
    assert lease.valid_at(NOW)


def test_joint_configuration_lease_is_the_minimum_of_both_majorities() -> None:
    lease = Lease()
    node = member(voters=(1, 2, 3), outgoing=(1, 4, 5), promise_ns=D, lease=lease)
    node.campaign(NOW)
    flush(node)
    for voter in (2, 4):
        node.step(Message("MsgVoteResp", from_=voter, to=1, term=node.term), NOW)
    flush(node)
    acknowledge(node, 2)
    acknowledge(node, 4, promised_ns=0)
    flush(node)
    assert lease.expiry_ns == 0
    acknowledge(node, 5, promised_ns=D // 9)
    assert lease.expiry_ns == (NOW + D // 9 * 7 // 9 - 1) // UNIT * UNIT


def granted_lease() -> tuple[RawNode, Lease]:
    node, lease = leader()
    acknowledge(node, 2)
    flush(node)
    assert lease.valid_at(NOW)
    return node, lease


@pytest.mark.parametrize(
    "withdraw",
    [
        lambda node: node.transfer(2, NOW),
        lambda node: node.step_down(NOW),
        lambda node: node.step(Message("MsgAppResp", from_=3, to=1, term=9), NOW),
        lambda node: node.fail(),
    ],
    ids=["transfer", "step down", "higher term", "failure"],
)
def test_lease_is_revoked_in_the_same_step_as_leadership_loss(withdraw: Any) -> None:
    node, lease = granted_lease()
    generation = lease.generation
    withdraw(node)
    assert not lease.valid_at(NOW)
    assert lease.generation > generation
    assert not lease.extend(NOW + D, generation)


def test_replies_after_a_transfer_do_not_restore_the_lease() -> None:
    node, lease = granted_lease()
    node.transfer(2, NOW)
    acknowledge(node, 2)
    acknowledge(node, 3)
    assert not lease.valid_at(NOW)
    node.tick(NOW)
    assert [each.promise_ns for each in flush(node) if each.type == "MsgHeartbeat"] == [0, 0]


def test_leader_with_leases_disabled_requests_no_promises() -> None:
    lease = Lease()
    node = member(lease=lease)
    elect(node)
    sent = flush(node)
    assert {(each.stamp_ns, each.promise_ns) for each in sent} == {(0, 0)}
    acknowledge(node, 2)
    flush(node)
    assert lease.expiry_ns == 0


def test_h15_joint_quorum_counts_leader_only_where_it_is_a_voter() -> None:
    node, lease = leader()
    acknowledge(node, 2, promised_ns=0)
    flush(node)
    node.propose_conf_change([Change("r", 1), Change("v", 4)], NOW, transition="explicit")
    flush(node)
    acknowledge(node, 2)
    flush(node)
    assert (node.configuration.voters, node.configuration.outgoing) == ((2, 3, 4), (1, 2, 3))
    assert not lease.valid_at(NOW)
    acknowledge(node, 4)
    assert lease.valid_at(NOW)


@pytest.mark.parametrize(
    ("peer_elapsed", "is_trusted"),
    [(6000 * MS, True), (9000 * MS, False), (3000 * MS, False), (1 << 61, False), (-MS, True)],
    ids=["same rate", "fast", "slow", "large enough to overflow", "rebooted"],
)
def test_h10_promise_from_peer_with_drifting_clock_is_ignored(peer_elapsed: int, is_trusted: bool) -> None:
    node, lease = granted_lease()
    acknowledge(node, 2, peer_clock_ns=STAMP)
    acknowledge(node, 2, peer_clock_ns=0)  # a reply without a clock reading must not restart the comparison
    later = NOW + 6000 * MS
    acknowledge(node, 2, later, stamp_ns=later, peer_clock_ns=STAMP + peer_elapsed)
    assert lease.valid_at(later) == is_trusted
    assert node.rate_alarms == (0 if is_trusted else 1)


def test_leader_resigns_only_after_a_failure_has_revoked_its_lease() -> None:
    node, lease = granted_lease()
    node.resign()
    assert (node.role, node.lead, lease.valid_at(NOW)) == ("StateLeader", 1, True)
    node.fail()
    node.resign()
    assert (node.role, node.lead, lease.valid_at(NOW)) == ("StateFollower", 0, False)
