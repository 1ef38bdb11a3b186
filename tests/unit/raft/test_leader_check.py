"""A follower must stop if its leader lacks a committed entry, but never on a valid message."""

import pytest

from tenure import errors
from tenure._dev.raft.node import Configuration, Entry, HardState, Message, RawNode, Snapshot

from .members import NOW

ALL = (1, 2, 3)


def follower(*, compacted: bool = False) -> RawNode:
    """Return a follower with terms 1, 1, 2, 2, 2, 2 and commit index 5, optionally compacted to index 3."""
    entries = [Entry(term=1 if index < 3 else 2, index=index) for index in range(1, 7)]
    more = {"snapshot": Snapshot(3, 2, Configuration(ALL))} if compacted else {}
    hard = HardState(term=2, commit=5)
    return RawNode(2, voters=ALL, hard_state=hard, entries=entries, found_by_all=True, now_ns=NOW, **more)


def append(index: int, log_term: int, *terms: int, commit: int = 0, term: int = 3) -> Message:
    entries = [Entry(term=one, index=index + 1 + at) for at, one in enumerate(terms)]
    return Message("MsgApp", from_=1, to=2, term=term, index=index, log_term=log_term, commit=commit, entries=entries)


def snapshot(index: int, term: int) -> Message:
    return Message("MsgSnap", from_=1, to=2, term=3, snapshot=Snapshot(index, term, Configuration(ALL)))


@pytest.mark.parametrize(
    ("message", "compacted"),
    [
        (append(3, 2, 3), False),
        (append(4, 2, 3), False),
        (append(4, 3), False),
        (append(5, 3, 3), False),
        (snapshot(4, 3), False),
        (append(3, 2, 3), True),
        (append(1, 1, 3, commit=2), True),
        (snapshot(2, 3), True),
    ],
)
def test_follower_stops_if_leader_contradicts_a_committed_entry(message, compacted):
    node = follower(compacted=compacted)
    with pytest.raises(errors.MemberFailed):
        node.step(message, NOW)
    assert node.failed == "LeaderLacks"


@pytest.mark.parametrize(
    ("message", "compacted"),
    [
        pytest.param(append(0, 0, 1, 1, 2), False, id="a late copy"),
        pytest.param(append(1, 1, 1, 2, 2, commit=4), True, id="a late copy of compacted entries"),
        pytest.param(append(3, 2, 2, 2, 3), False, id="it replaces only what is not committed"),
        pytest.param(append(6, 3, 3), False, id="a probe above the commit index"),
        pytest.param(append(9, 3), False, id="a probe beyond the log"),
        pytest.param(append(2, 1, 1, term=1), False, id="a deposed leader"),
        pytest.param(append(2, 1, 3, commit=2), True, id="the snapshot may be newer than the stored term"),
        pytest.param(snapshot(4, 2), False, id="a late snapshot"),
        pytest.param(snapshot(9, 3), False, id="a newer snapshot"),
    ],
)
def test_valid_messages_never_stop_the_follower(message, compacted):
    node = follower(compacted=compacted)
    node.step(message, NOW)
    assert node.failed is None


def test_follower_stops_if_new_leader_read_index_is_below_commit():
    node = follower()
    assert node.check_read(5, 4), "the leader of term 2 wrote that entry"
    node.step(Message("MsgHeartbeat", from_=1, to=2, term=3), NOW)
    assert node.check_read(4, 4), "the answer is late, and more was committed meanwhile"
    assert node.check_read(5, 9)
    assert not node.check_read(5, 4)
    assert node.failed == "LeaderLacks"
