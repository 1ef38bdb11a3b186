"""How a group is founded and how a member comes back: the rules of the core, on one member or a few."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest

from tenure import errors
from tenure._dev.proof.raft import node as proof
from tenure._dev.raft import node as core
from tenure._dev.raft.changes import Change
from tenure._dev.raft.node import HardState, Message, RawNode, founding_entry

from .members import MS, NOW, finish

TICK = 10 * MS
ALL = (1, 2, 3)
H33 = 1 << 33


class Room:
    """Members whose messages arrive at once, with disks that lose nothing unless a test wipes them."""

    def __init__(self, *ids: int, voters: tuple[int, ...] = ALL, **options: Any) -> None:
        self.now = NOW
        self.options = options
        self.nodes: dict[int, Any] = {}
        self.hard: dict[int, HardState] = {}
        self.logs: dict[int, list[core.Entry]] = {}
        self.absent: set[int] = set()
        self.starts = 0
        for id in ids:
            self.start(id, voters=voters)

    def start(self, id: int, *, voters: tuple[int, ...] = ALL, learners: tuple[int, ...] = ()) -> RawNode:
        """Start or restart the process of a member, with what is on its disk."""
        self.starts += 1
        node_type = self.options.get("node_type", RawNode)
        self.nodes[id] = node_type(
            id,
            voters=voters,
            learners=learners,
            hard_state=self.hard.get(id),
            entries=self.logs.setdefault(id, []),
            found_by_all=True,
            nonce=1000 * id + self.starts,
            election_ticks=10,
            heartbeat_ticks=1,
            now_ns=self.now,
            **{name: value for name, value in self.options.items() if name != "node_type"},
        )
        return self.nodes[id]

    def wipe(self, id: int) -> None:
        """The disk is gone; the process has to be started again."""
        self.hard.pop(id, None)
        self.logs[id] = []
        del self.nodes[id]

    def pass_on(self) -> None:
        busy = True
        while busy:
            busy = False
            for id, node in list(self.nodes.items()):
                while node.has_ready():
                    busy = True
                    ready = node.ready()
                    if ready.hard_state is not None:
                        self.hard[id] = ready.hard_state
                    if ready.entries:
                        first = ready.entries[0].index
                        self.logs[id] = [one for one in self.logs[id] if one.index < first] + list(ready.entries)
                    sent = ready.messages
                    finish(node, ready, self.now)
                    for message in sent + ready.after_append:
                        if message.to in self.nodes and not self.absent & {id, message.to}:
                            self.nodes[message.to].step(message, self.now)

    def tick(self, times: int = 1) -> None:
        for _ in range(times):
            self.now += TICK
            for node in self.nodes.values():
                node.tick(self.now)
            self.pass_on()

    @property
    def leaders(self) -> list[int]:
        return [id for id, node in self.nodes.items() if node.role == "StateLeader"]


def test_a_list_of_one_founds_at_once() -> None:
    room = Room(1, voters=(1,))
    room.tick()
    assert room.leaders == [1]
    assert room.logs[1] == [founding_entry(1, 1001, (1,))]


def test_a_group_of_one_leads_at_the_first_tick_after_a_restart() -> None:
    room = Room(1, voters=(1,))
    room.tick()
    room.hard[1] = dataclasses.replace(room.hard[1], commit=0)  # hosts do not write a commit index by itself
    room.start(1, voters=(1,))
    room.tick()
    assert room.leaders == [1]


def test_founders_that_are_started_one_by_one_found_when_the_last_is_there() -> None:
    room = Room(2, 1)
    room.tick(100)
    assert room.leaders == []
    assert [room.nodes[id].missing_founders for id in (1, 2)] == [(3,), (1,)]
    assert all(node.term == 0 for node in room.nodes.values())  # waiting costs no terms
    room.start(3)
    room.tick(3)
    assert room.leaders == [1]
    assert {node.group_nonce for node in room.nodes.values()} == {room.nodes[1].group_nonce}
    assert all(node.last_index == 1 and not node.missing_founders for node in room.nodes.values())


def test_founders_with_different_lists_found_nothing_and_say_why() -> None:
    room = Room(1, 2)
    room.start(3, voters=(1, 2, 3, 4))
    room.tick(30)
    assert room.leaders == []
    assert room.nodes[1].refusal(3) == "OtherFounders"
    assert room.nodes[3].refusal(1) == "OtherFounders"
    room.start(3)  # with the list mended
    room.tick(3)
    assert room.leaders == [1]


def test_the_list_counts_learners_too() -> None:
    room = Room(1, 2)
    room.start(3, learners=(4,))
    room.tick(30)
    assert room.leaders == []


def test_no_second_group_is_founded_while_a_member_has_data() -> None:
    room = Room(1, voters=(1,))
    room.tick()
    room.nodes[1].propose(b"data", room.now)
    room.pass_on()
    kept = list(room.logs[1])
    room.start(2)
    room.start(3)
    room.start(1)  # the longer list was given to it as well
    room.tick(50)
    assert room.leaders == [1]
    assert room.nodes[1].configuration.voters == (1,)  # the founders, not what the settings say now
    assert room.logs[1][:2] == kept
    assert [room.nodes[id].last_index for id in (2, 3)] == [0, 0]


def test_a_founder_that_voted_and_crashed_before_the_first_entry_still_votes() -> None:
    room = Room(*ALL)
    room.nodes[1].tick(NOW + TICK)
    for _ in range(40):  # until all members have voted, and no further
        if all(room.hard.get(id, HardState()).founders for id in (2, 3)):
            break
        for id, node in room.nodes.items():
            if node.has_ready():
                ready = node.ready()
                room.hard[id] = ready.hard_state or room.hard.get(id, HardState())
                node.appended(ready.number, NOW)
                for message in ready.messages + ready.after_append:
                    if message.type != "MsgApp":
                        room.nodes[message.to].step(message, NOW)
    assert room.logs == {1: [], 2: [], 3: []}
    assert not room.start(3).is_blank
    room.start(1)
    room.start(2)
    room.tick(20)
    assert room.leaders == [1]
    assert room.nodes[1].term == 2


def test_the_lowest_founder_may_lose_its_disk_before_anything_was_stored() -> None:
    room = Room(*ALL)
    room.hard = {id: HardState(term=1, vote=1, founders=7) for id in (2, 3)}
    for id in ALL:
        room.start(id)
    room.tick(20)
    assert room.leaders == [1]


def test_h33_a_group_begun_anew_is_another_one() -> None:
    """Without the guard the members of the old group follow a leader of the same name, and lose what they have."""
    room = Room(*ALL)
    room.tick(3)
    old = room.nodes[2]
    stranger = Message("MsgApp", from_=1, to=2, term=9, nonce=77, to_voter=True, entries=[founding_entry(9, 77, (1,))])
    with pytest.raises(errors.Refused, match="OtherGroup"):
        old.step(stranger, room.now)
    assert (old.term, old.last_index) == (1, 1)

    unguarded = Room(*ALL, node_type=proof.RawNode, guards_off=H33)
    assert unguarded.nodes[1].role  # the proof build, with its own kind of messages
    follower = proof.RawNode(
        2,
        voters=ALL,
        found_by_all=True,
        guards_off=H33,
        now_ns=NOW,
        hard_state=proof.HardState(term=1, founders=7, group_nonce=5),
        entries=[proof.founding_entry(1, 5, ALL)],
    )
    follower.step(
        proof.Message("MsgApp", from_=1, to=2, term=9, nonce=77, entries=[proof.founding_entry(9, 77, (1,))]), NOW
    )
    assert follower.entries[0].term == 9


def test_a_voter_that_lost_its_disk_takes_no_part_and_says_so() -> None:
    room = Room(*ALL)
    room.tick(3)
    room.wipe(3)
    room.start(3)
    room.tick(5)
    lost = room.nodes[3]
    assert (lost.last_index, lost.term, lost.lead) == (0, 0, 0)
    assert room.nodes[1].refusal(3) == "LostDisk"
    room.absent = {1}
    room.tick(300)
    assert room.leaders == []  # 1 gave up, and no member was elected with the vote of the one that forgot its promise
    assert lost.vote == 0


def test_a_member_that_lost_its_disk_comes_back_under_a_new_id() -> None:
    room = Room(*ALL)
    room.tick(3)
    room.wipe(3)
    room.start(3)
    room.tick(5)
    room.hard[4] = room.hard.pop(3)  # the same directory, under another id
    del room.nodes[3]
    room.start(4, voters=())
    room.nodes[1].propose_conf_change([Change("l", 4)], room.now)
    room.tick(3)
    assert room.nodes[4].last_index == room.nodes[1].last_index
    room.nodes[1].propose_conf_change([Change("v", 4), Change("r", 3)], room.now)
    room.tick(3)
    assert room.nodes[4].configuration.voters == (1, 2, 4)


def test_members_that_lost_their_disks_one_after_the_other_do_not_found_again() -> None:
    room = Room(*ALL)
    room.tick(3)
    for id in (3, 2):
        room.wipe(id)
        room.start(id)
        room.tick(3)
    room.wipe(1)
    room.start(1)
    room.tick(100)
    assert room.leaders == []
    assert {node.last_index for node in room.nodes.values()} == {0}


def test_a_new_member_must_be_a_learner_before_it_votes() -> None:
    room = Room(1, voters=(1,))
    room.tick()
    leader = room.nodes[1]
    with pytest.raises(errors.InvalidArgument, match="LearnerFirst"):
        leader.propose_conf_change([Change("v", 2)], room.now)
    room.start(2, voters=())
    leader.propose_conf_change([Change("l", 2)], room.now)
    room.tick(3)
    assert room.nodes[2].configuration.voters == (1,)  # the log names the founders
    leader.propose_conf_change([Change("v", 2)], room.now)
    room.tick(3)
    assert room.nodes[2].configuration.voters == (1, 2)


def put_back(room: Room, id: int, **changed: Any) -> RawNode:
    """Start a member on a copy of its directory that is five entries old."""
    room.tick(3)
    hard, log = room.hard[id], list(room.logs[id])
    for _ in range(5):
        room.nodes[1].propose(b"x", room.now)
        room.pass_on()
    room.hard[id], room.logs[id] = dataclasses.replace(hard, **changed), log
    return room.start(id)


def test_a_directory_put_back_from_a_copy_is_noticed_and_caught_up() -> None:
    room = Room(*ALL)
    member = put_back(room, 3)
    room.absent = {2}
    room.tick(1)
    assert member.last_index == 6
    assert member.word is None
    room.nodes[1].propose(b"y", room.now)
    room.tick(1)
    assert room.nodes[1].commit == 7  # counted again, for what it has again


def test_a_member_that_lost_acknowledged_entries_does_not_vote() -> None:
    room = Room(*ALL)
    member = put_back(room, 3, promise_bound_ns=0)
    assert room.nodes[1].word_of(3) == (1, 6)
    member.note_word(1, 6, room.now)
    room.absent = {1, 2}
    room.pass_on()
    assert (member.word, room.hard[3].word_index) == ((1, 6), 6)
    late = room.now + 11_000 * MS  # what it promised is forgotten too, so it waits for the longest promise there is

    def answer(at: int, **fields: int) -> list[bool]:
        nonce = member.group_nonce
        member.step(Message("MsgVote", from_=2, to=3, nonce=nonce, **fields), at)
        ready = member.ready()
        member.appended(ready.number, at)
        return [one.reject for one in ready.after_append]

    member.tick(room.now)
    assert not member.has_ready()
    member.step(Message("MsgVote", from_=2, to=3, term=2, index=6, log_term=1, nonce=member.group_nonce), room.now)
    assert not member.has_ready()
    assert answer(late, term=2, index=5, log_term=1) == [True]
    assert answer(late, term=3, index=6, log_term=1) == [True]


def lead(room: Room, id: int) -> None:
    """Have this member take over."""
    room.nodes[room.leaders[0]].transfer(id, room.now)
    room.tick(3)
    assert room.leaders == [id]


def test_a_member_that_lost_acknowledged_entries_elects_no_leader_that_lacks_others_it_forgot() -> None:
    """1 remembers what 3 acknowledged to it, but not what 3 acknowledged to 2 afterwards."""
    room = Room(*ALL)
    room.tick(3)
    hard, log = room.hard[3], list(room.logs[3])
    room.nodes[1].propose(b"remembered", room.now)
    room.tick(1)
    lead(room, 2)
    room.absent = {1}
    room.nodes[2].propose(b"x", room.now)
    room.tick(1)
    assert room.nodes[2].commit == room.nodes[2].last_index
    room.absent = {2}
    room.hard[3], room.logs[3] = hard, log
    member = room.start(3)
    room.tick(3000)  # longer than any promise
    assert member.word is not None
    assert set(room.leaders) <= {2}, "two members that lack what was committed have made a leader"
    room.absent = set()
    room.tick(3000)
    (leader,) = room.leaders
    assert any(one.data == b"x" for one in room.logs[leader])
    assert member.word is None
    room.absent = {2}
    room.tick(3000)
    assert set(room.leaders) - {2}, "it votes again"


def test_a_member_that_lost_acknowledged_entries_votes_only_once_it_has_the_whole_log_of_a_leader() -> None:
    room = Room(*ALL)
    member = put_back(room, 3)
    nonce = member.group_nonce
    has = len(room.logs[3])
    member.note_word(1, has + 1, room.now)
    first, own = core.Entry(1, has + 1, b"x"), core.Entry(3, has + 2, b"")

    def append(entry: core.Entry, log_term: int) -> None:
        fields = {"term": 3, "index": entry.index - 1, "log_term": log_term, "nonce": nonce}
        member.step(Message("MsgApp", from_=2, to=3, entries=[entry], **fields), room.now)

    append(first, 1)
    assert (member.last_index, member.word) == (has + 1, (1, has + 1))
    append(own, 1)
    assert member.word is None
    assert (member.term, member.vote) == (3, 2), "it may have voted in that term"


def test_a_forgotten_vote_counts_as_given() -> None:
    node = RawNode(
        3,
        voters=ALL,
        found_by_all=True,
        now_ns=NOW,
        hard_state=HardState(term=1, founders=7, group_nonce=5),
        entries=[founding_entry(1, 5, ALL)],
    )
    node.note_word(4, 9, NOW)
    assert (node.term, node.vote) == (4, 3)
