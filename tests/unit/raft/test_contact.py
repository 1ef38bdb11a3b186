"""Rule 22: the progress of a frame postpones two timeouts, for a limited time, and does nothing else."""

from __future__ import annotations

import pytest

from tenure._dev.raft.node import Message

from .members import MS, NOW, append, elect, flush, member

TIMEOUT = 10  # ticks
STICKY = {"pre_vote": True, "check_quorum": True}


def following():
    node = member(**STICKY)
    node.step(append(2, 10, 1), NOW)
    flush(node)
    return node


def leading():
    node = member(check_quorum=True)
    elect(node)
    flush(node)
    return node


def ticks_in_role(node, progress_of, limit=50 * TIMEOUT):
    role = node.role
    for ticks in range(limit):
        if node.role != role:
            return ticks
        node.note_progress(progress_of)
        node.tick(NOW + ticks * MS)
    return limit


@pytest.mark.parametrize("make", [following, leading])
def test_progress_counts_for_ten_election_timeouts(make):
    assert 10 * TIMEOUT <= ticks_in_role(make(), 2) <= 12 * TIMEOUT


@pytest.mark.parametrize(("make", "other"), [(following, 3), (leading, 4)])
def test_progress_of_another_member_does_not_count(make, other):
    assert ticks_in_role(make(), other) <= 2 * TIMEOUT


def test_a_whole_message_starts_the_ten_timeouts_anew():
    node = following()
    assert ticks_in_role(node, 2, 9 * TIMEOUT) == 9 * TIMEOUT
    node.step(append(2, 10, 1), NOW)
    assert ticks_in_role(node, 2) >= 10 * TIMEOUT


def test_frames_of_a_former_leader_that_asks_for_votes_do_not_count():
    node = following()
    node.step(Message("MsgPreVote", from_=2, to=1, term=3, index=10, log_term=1), NOW)
    assert ticks_in_role(node, 2) <= 2 * TIMEOUT


@pytest.mark.parametrize("make", [following, leading])
def test_progress_confirms_no_read_and_sends_nothing(make):
    node = make()
    node.read_index(7, NOW)
    flush(node)
    for id in (2, 3):
        node.note_progress(id)
    assert not node.has_ready()
