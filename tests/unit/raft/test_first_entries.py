"""Which leader may give a blank learner its first entries (lease rule 10)."""

import pytest

from tenure._dev.raft.node import Configuration, Message, RawNode, Snapshot

from .group import Group
from .members import NOW, VOTERS, entries, flush

with_and_without_snapshot = pytest.mark.parametrize("is_compacted", [False, True], ids=["log", "snapshot"])


def has_first_entries(message):
    return message.type == "MsgSnap" or (message.type == "MsgApp" and message.index == 0)


@with_and_without_snapshot
def test_write_survives_a_paused_leader_that_missed_the_promotion_of_a_wiped_voter(is_compacted):
    group = Group()
    for id in (4, 5):
        group.add_learner(id)
    if is_compacted:
        group.compact(1)
    group.absent = {1}
    leader = group.elect_another()
    follower = 5 - leader
    for id in (4, 5):
        group.change(leader, "v", id)
    group.absent = {1, follower}
    index = group[leader].propose(b"acknowledged", group.now)
    group.deliver()
    assert group[leader].commit == index

    group.start_empty(4)
    group.absent = {2, 3, 5}
    group.tick(5)
    group.absent = {leader, 5}
    group.tick(1500)  # longer than any promise
    assert group[follower].commit < index
    assert group[4].is_blank


@with_and_without_snapshot
def test_first_entries_for_an_earlier_process_are_ignored(is_compacted):
    """The leader is paused just after the confirmation. Meanwhile the member may be promoted and wiped."""
    group = Group()
    if is_compacted:
        group.compact(1)
    group.loses = has_first_entries
    group.add_learner(4)
    late = next(message for message in group.lost if has_first_entries(message))
    group.start_empty(4)
    group[4].step(late, group.now)
    assert group[4].is_blank


def test_no_first_entries_while_a_promotion_is_unapplied():
    group = Group()
    group.add_learner(4)
    group.unapplied[1] = []
    group.change(1, "v", 4)
    group.start_empty(4)
    group.tick(5)
    assert group[4].is_blank
    group.apply(1, group.unapplied.pop(1))
    group.tick(2)
    assert group[1].refusal(4) == "LostDisk"


def test_demoted_member_gets_no_first_entries_while_a_commit_depends_on_its_lost_disk():
    """Member 2 lacks the demotion. With the start of the log, member 3 could elect it."""
    group = Group()
    group.loses = lambda message: message.to == 2 and message.type == "MsgApp"
    group.change(1, "l", 3)
    assert group[1].configuration.learners == (3,)
    group.start_empty(3)
    group.tick(5)
    assert group[3].is_blank
    group.loses = lambda message: False
    group.tick(5)
    assert group[3].last_index == group[1].last_index


@pytest.mark.parametrize("founders", [(1,), VOTERS])
def test_new_learner_catches_up_without_a_tick(founders):
    group = Group(founders)
    group.start_empty(4)
    group.change(1, "l", 4)
    assert group[4].last_index == group[1].last_index


@with_and_without_snapshot
def test_wiped_learner_catches_up_once_a_majority_answers(is_compacted):
    group = Group()
    group.add_learner(4)
    if is_compacted:
        group.compact(1)
    group.start_empty(4)
    group.absent = {2, 3}
    group.tick(4)
    assert group[4].is_blank
    group.absent = {3}
    group.tick(1)
    assert group[4].last_index == group[1].last_index


@pytest.mark.parametrize("kind", ["MsgApp", "MsgSnap"])
def test_first_entries_from_a_leader_that_names_no_process_are_accepted(kind):
    node = RawNode(4, found_by_all=True, nonce=1000, now_ns=NOW)
    snapshot = Snapshot(10, 1, Configuration(voters=VOTERS)) if kind == "MsgSnap" else None
    node.step(Message(kind, from_=1, to=4, term=1, entries=[] if snapshot else entries(1, 1), snapshot=snapshot), NOW)
    flush(node)
    assert not node.is_blank


def wipe_voter_whose_promotion_is_unapplied():
    """Without leases, the others apply the promotion of 3 before leader 1 does. They elect 2, and 3 is wiped."""
    group = Group((1, 2), promise_ns=0, check_quorum=False)
    group.add_learner(3)
    group.unapplied[1] = []
    group.change(1, "v", 3)
    group.absent = {1}
    group[2].campaign(group.now)
    group.elect_another()
    group.start_empty(3)
    group.absent = {2}
    group.tick(2)
    assert (group[1].role, group[2].role) == ("StateLeader", "StateLeader")
    return group


def test_blank_learner_confirms_no_read_of_a_deposed_leader():
    group = wipe_voter_whose_promotion_is_unapplied()
    group[1].read_index(7, group.now)
    group.deliver()
    group.apply(1, group.unapplied.pop(1))
    assert not group[1].ready().reads


def test_blank_learner_does_not_make_a_deposed_leader_look_fresh():
    group = wipe_voter_whose_promotion_is_unapplied()
    fresh_ns = group[1].fresh_ns()
    group.apply(1, group.unapplied.pop(1))
    group.tick(2)
    assert group[1].fresh_ns() == fresh_ns
