"""A member that began blank helps to elect no leader that lacks what was committed then (lease rule 10, H67)."""

import dataclasses

import pytest

from tenure._dev.raft.node import Configuration, Message, RawNode, Snapshot

from .group import Group
from .members import NOW, VOTERS, entries, flush

WRITE = b"w" * 100  # fills an append
TERM, COMMIT = 5, 30


def blank_member(term=TERM):
    """Return member 4 once the leader of `term` has reached it."""
    node = RawNode(4, found_by_all=True, nonce=1000, now_ns=NOW, check_quorum=False)
    node.step(Message("MsgHeartbeat", from_=1, to=4, term=term), NOW)
    flush(node)
    return node


def give_first_entries(node, kind="MsgApp"):
    """Give the member two entries of the first term, which are far below the commit index. Returns its hard state."""
    snapshot = Snapshot(2, 1, Configuration(voters=VOTERS)) if kind == "MsgSnap" else None
    first = [] if snapshot else entries(1, 1, 1)
    node.step(Message(kind, from_=1, to=4, term=node.term, commit=COMMIT, entries=first, snapshot=snapshot), NOW)
    ready = node.ready()
    node.appended(ready.number, NOW)
    assert node.last_index == 2
    return ready.hard_state


def restart(node, hard_state):
    return RawNode(
        4, found_by_all=True, hard_state=hard_state, entries=list(node.entries), now_ns=NOW, check_quorum=False
    )


def gets_vote(node, log_term, index, now_ns=NOW):
    node.step(Message("MsgVote", from_=2, to=4, term=node.term + 1, log_term=log_term, index=index), now_ns)
    (reply,) = (message for message in node.ready().after_append if message.type == "MsgVoteResp")
    return not reply.reject


@pytest.mark.parametrize("is_restarted", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize("absent", [(), (2,)], ids=["as a voter", "as a candidate"])
def test_write_survives_two_demotions_and_a_lost_disk(is_restarted, absent):
    """Members 2 and 5 have missed the write and the demotions, and member 4 replays a log in which it still votes."""
    group = Group((1, 2, 3, 4, 5), max_message_bytes=len(WRITE))
    group.absent = {2, 5}
    index = group[1].propose(WRITE, group.now)
    group.change(1, "l", 4, 5)
    group.start_empty(4)
    group.absent = {2, 4, 5}
    group[1].transfer(3, group.now)  # the next leader does not remember what member 4 has acknowledged
    group.tick(20)
    group.loses = lambda message: (
        message.to == 4 and message.type == "MsgApp" and 0 < message.index <= group[4].last_index
    )
    group.absent = {2, 5}
    group.tick(5)
    assert 0 < group[4].last_index < index <= group[3].commit
    if is_restarted:
        group.restart(4)
    group.absent = {1, 3}
    group.loses = lambda message: bool(absent) and message.type == "MsgPreVote" and message.from_ != 4
    group.tick(1500)  # longer than any promise
    assert all(group[id].role != "StateLeader" for id in (2, 4, 5))


@pytest.mark.parametrize("kind", ["MsgApp", "MsgSnap"])
@pytest.mark.parametrize(
    ("log_term", "index", "is_granted"),
    [(TERM - 1, COMMIT + 9, False), (TERM, COMMIT - 1, False), (TERM, COMMIT, True), (TERM + 1, 3, True)],
)
def test_candidates_log_is_compared_with_the_floor(kind, log_term, index, is_granted):
    node = blank_member()
    give_first_entries(node, kind)
    assert gets_vote(node, log_term, index) is is_granted


@pytest.mark.parametrize("term", [TERM, (1 << 16) - 1, 1 << 16, (1 << 40) + 3])
@pytest.mark.parametrize(("missing", "is_granted"), [(1, False), (0, True)])
def test_floor_outlasts_a_restart_in_a_later_term(term, missing, is_granted):
    node = blank_member(term)
    hard_state = dataclasses.replace(give_first_entries(node), term=term + 2)
    assert hard_state.word_term == 0, "earlier releases must not take the floor for a lost acknowledgement"
    node = restart(node, hard_state)
    assert node.word is None
    assert gets_vote(node, term, COMMIT - missing) is is_granted


def test_floor_outlasts_a_restart_beside_the_note_of_an_earlier_lost_acknowledgement():
    node = blank_member()
    node.note_word(TERM, 3, NOW)
    hard_state = give_first_entries(node)
    assert (hard_state.word_term, hard_state.word_index) == (TERM, COMMIT)


@pytest.mark.parametrize("has_lost_entries", [False, True], ids=["floor", "lost acknowledgement"])
def test_note_is_dropped_only_after_the_entries_that_reach_it_are_durable(has_lost_entries):
    """A full disk stores the hard state of a Ready without its entries."""
    node = blank_member()
    if has_lost_entries:
        node.note_word(TERM, COMMIT, NOW)
    give_first_entries(node)
    rest = entries(3, *[TERM] * (COMMIT - 2))
    node.step(Message("MsgApp", from_=1, to=4, term=TERM, index=2, log_term=1, commit=COMMIT, entries=rest), NOW)
    ready = node.ready()
    assert ready.entries[-1].index == COMMIT
    assert ready.hard_state.word_index != 0
    node.appended(ready.number, NOW)
    assert node.ready().hard_state.word_index == 0


def test_snapshot_offer_carries_the_commit_index():
    group = Group()
    group.compact(1)
    group.loses = lambda message: message.type == "MsgSnap"
    group.add_learner(4)
    offer = next(message for message in group.lost if message.type == "MsgSnap")
    assert offer.snapshot.index < offer.commit == group[1].commit


def test_member_that_was_promoted_below_its_floor_elects_the_only_other_voter():
    """A leader of release c1dcb18f promotes such a learner. This one does so because it skips all checks."""
    group = Group((1,), max_message_bytes=len(WRITE), disable_change_validation=True)
    for _ in range(3):
        group[1].propose(WRITE, group.now)
    group.loses = lambda message: message.type == "MsgApp" and 2 in group.nodes and group[2].last_index > 0
    group.add_learner(2)
    group.change(1, "v", 2)
    assert group[1].configuration.voters == (1, 2)
    assert group.hard_states[2].word_index != 0
    for id in (1, 2):
        group.restart(id)
    group.loses = lambda message: False
    assert group.elect_another() == 1
