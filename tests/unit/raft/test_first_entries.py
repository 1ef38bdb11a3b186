"""Which leader may give a blank learner its first entries (lease rule 10)."""

from __future__ import annotations

import itertools

import pytest

from tenure._dev.raft.changes import Change
from tenure._dev.raft.node import Configuration, Message, RawNode, Snapshot

from .members import MS, NOW, VOTERS, entries, flush

with_and_without_snapshot = pytest.mark.parametrize("is_compacted", [False, True], ids=["log", "snapshot"])


class Group:
    """Members with instant disks, led by member 1. Those in `absent` are paused, and messages to them are lost."""

    def __init__(self, founders=VOTERS):
        self.founders, self.now, self.nonces = founders, NOW, itertools.count(1000)
        self.nodes, self.absent, self.lost = {}, set(), []
        self.loses = lambda message: False
        self.unapplied = {}  # for each member whose state machine is stalled, the entries that wait for it
        for id in founders:
            self.start_empty(id)
        self.tick(3)
        assert self[1].role == "StateLeader"

    def __getitem__(self, id):
        return self.nodes[id]

    def start_empty(self, id):
        self.nodes[id] = RawNode(
            id,
            voters=self.founders,
            found_by_all=True,
            nonce=next(self.nonces),
            election_ticks=10,
            heartbeat_ticks=1,
            promise_ns=50 * MS,
            now_ns=self.now,
        )

    def apply(self, id, committed):
        for entry in committed:
            if entry.kind:
                self[id].apply_conf_change(entry, self.now)
            self[id].applied_to(entry.index, self.now)

    def deliver(self):
        while busy := [node for node in self.nodes.values() if node.has_ready()]:
            for node in busy:
                ready = node.ready()
                node.appended(ready.number, self.now)
                if node.id in self.unapplied:
                    self.unapplied[node.id] += ready.committed
                else:
                    self.apply(node.id, ready.committed)
                for message in ready.messages + ready.after_append:
                    if message.to not in self.nodes or {node.id, message.to} & self.absent or self.loses(message):
                        self.lost.append(message)
                    else:
                        self[message.to].step(message, self.now)

    def tick(self, times):
        for _ in range(times):
            self.now += 10 * MS
            for id in sorted(self.nodes.keys() - self.absent):
                self[id].tick(self.now)
            self.deliver()

    def change(self, leader, kind, id):
        assert self[leader].propose_conf_change([Change(kind, id)], self.now) is None
        self.deliver()

    def add_learner(self, id):
        self.start_empty(id)
        self.change(1, "l", id)
        self.tick(1)

    def compact(self, id):
        self[id].note_snapshot(self[id].applied)
        self[id].compact(self[id].applied)

    def elect_another(self):
        self.tick(60)
        (leader,) = (id for id in self.nodes.keys() - self.absent if self[id].role == "StateLeader")
        return leader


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
