"""Only a learner that has caught up becomes a voter, and only a voter supports a leader (lease rules 10 and 27)."""

import pytest

from tenure import errors
from tenure._dev.raft.changes import Change

from .group import Group

TIMEOUT_TICKS = 100  # the election timeout by the clock, which the rule for promotions uses
WRITE = b"w" * 100  # fills an append


def try_to_promote(group, id):
    """Return whether the leader accepts the promotion."""
    try:
        return group[1].propose_conf_change([Change("v", id)], group.now) is None
    except errors.Refused:
        return False


def group_with_learner(**options):
    group = Group((1,), **options)
    group.add_learner(2)
    group.tick(1)
    return group


@pytest.mark.parametrize(("silent_ticks", "is_promoted"), [(TIMEOUT_TICKS, True), (TIMEOUT_TICKS + 1, False)])
def test_learner_with_the_whole_log_must_have_answered_within_an_election_timeout(silent_ticks, is_promoted):
    group = group_with_learner()
    group.absent = {2}
    group.tick(silent_ticks)
    assert group[1].progress[2].match == group[1].last_index
    assert try_to_promote(group, 2) is is_promoted


def test_learner_is_not_promoted_between_a_broken_connection_and_its_next_reply():
    group = group_with_learner()
    group[1].report_unreachable(2)
    assert not try_to_promote(group, 2)
    group.tick(1)
    assert try_to_promote(group, 2)


def test_learner_that_answers_heartbeats_but_lacks_one_old_entry_is_not_promoted():
    group = group_with_learner()
    group.loses = lambda message: message.type == "MsgApp"
    group[1].propose(WRITE, group.now)
    group.tick(TIMEOUT_TICKS + 2)
    assert not try_to_promote(group, 2)
    group.loses = lambda message: False
    group.tick(2)
    assert try_to_promote(group, 2)


def test_wiped_learner_is_promoted_only_once_it_has_the_whole_log_again():
    group = group_with_learner(max_message_bytes=len(WRITE))
    for _ in range(3):
        group[1].propose(WRITE, group.now)
    group.tick(1)
    group.start_empty(2)
    group.loses = lambda message: message.type == "MsgApp" and group[2].last_index > 0
    group.tick(3)
    assert 0 < group[2].last_index < group[1].last_index
    assert not try_to_promote(group, 2)
    group.loses = lambda message: False
    group.tick(3)
    assert try_to_promote(group, 2)


@pytest.mark.parametrize(("delay_ticks", "is_promoted"), [(TIMEOUT_TICKS // 3, True), (TIMEOUT_TICKS + 1, False)])
def test_busy_leader_measures_a_learners_lag_in_time_and_not_in_entries(delay_ticks, is_promoted):
    group = group_with_learner()
    group.loses = lambda message: message.from_ == 2
    in_flight = []
    for _ in range(3 * TIMEOUT_TICKS):
        group[1].propose([b"w"] * 50, group.now)
        group.tick(1)
        in_flight.append(group.lost[:])
        group.lost.clear()
        for reply in in_flight.pop(0) if len(in_flight) > delay_ticks else ():
            group[1].step(reply, group.now)
    assert group[1].last_index - group[1].progress[2].match > 1000
    assert try_to_promote(group, 2) is is_promoted


def deposed_leader_with_a_blank_learner():
    """Member 1 leads, but has not applied the promotion of 3. That voter has helped to elect 2, and lost its disk."""
    group = Group((1, 2), check_quorum=False)
    group.add_learner(3)
    group[1].transfer(2, group.now)
    group.tick(2)
    group.unapplied[1] = []
    assert group[2].propose_conf_change([Change("v", 3)], group.now) is None
    group[2].transfer(1, group.now)
    group.deliver()
    group.absent = {1}
    group.loses = lambda message: (message.type, message.from_) == ("MsgPreVote", 3)
    assert group.elect_another() == 2
    group.start_empty(3)
    group.absent = {2}
    group.tick(3)
    assert (group[1].role, group[1].configuration.learners) == ("StateLeader", (3,))
    return group


@pytest.mark.parametrize("is_reply_late", [False, True], ids=["before the promotion", "after the promotion"])
def test_h73_reply_of_a_blank_learner_gives_a_deposed_leader_neither_a_lease_nor_freshness(is_reply_late):
    group = deposed_leader_with_a_blank_learner()
    fresh_ns = group[1].fresh_ns()
    group.loses = lambda message: is_reply_late and message.from_ == 3
    group.tick(1)
    group.apply(1, group.unapplied.pop(1))
    assert group[1].configuration.voters == (1, 2, 3)
    for message in group.lost:
        if (message.from_, message.to, message.term) == (3, 1, group[1].term):
            group[1].step(message, group.now)
    group[1].tick(group.now)
    assert not group[1].lease.valid_at(group.now)
    assert group[1].fresh_ns() == fresh_ns


def test_new_voter_supports_the_lease_from_its_first_reply_as_a_voter():
    group = group_with_learner()
    group.change(1, "v", 2)
    assert not group[1].lease.valid_at(group.now)
    group.tick(1)
    assert group[1].lease.valid_at(group.now)
