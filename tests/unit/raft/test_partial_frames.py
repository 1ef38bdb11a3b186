"""Rule 22: a partly received frame only postpones elections and step-down, and for a limited time."""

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
def test_partial_frame_postpones_role_change_by_ten_election_timeouts(make):
    assert 10 * TIMEOUT <= ticks_in_role(make(), 2) <= 12 * TIMEOUT


@pytest.mark.parametrize(("make", "other"), [(following, 3), (leading, 4)])
def test_partial_frame_from_an_unrelated_member_is_ignored(make, other):
    assert ticks_in_role(make(), other) <= 2 * TIMEOUT


def test_complete_message_resets_the_partial_frame_limit():
    node = following()
    assert ticks_in_role(node, 2, 9 * TIMEOUT) == 9 * TIMEOUT
    node.step(append(2, 10, 1), NOW)
    assert ticks_in_role(node, 2) >= 10 * TIMEOUT


def test_partial_frame_from_a_campaigning_former_leader_is_ignored():
    node = following()
    node.step(Message("MsgPreVote", from_=2, to=1, term=3, index=10, log_term=1), NOW)
    assert ticks_in_role(node, 2) <= 2 * TIMEOUT


@pytest.mark.parametrize("make", [following, leading])
def test_partial_frame_confirms_no_read_and_sends_nothing(make):
    node = make()
    node.read_index(7, NOW)
    flush(node)
    for id in (2, 3):
        node.note_progress(id)
    assert not node.has_ready()
