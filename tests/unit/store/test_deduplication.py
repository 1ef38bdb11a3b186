"""Deduplication: a request takes effect once, however often and in whatever order its copies arrive."""

from __future__ import annotations

import contextlib
import random

import pytest

from tenure._api.repetitions import as_repetition
from tenure._redis.codec import ReplyError, decode
from tenure._redis.codec import encode as command
from tenure._store.deduplication import encode, encode_for_client, in_lane
from tenure._store.machine import KeyValueMachine
from tenure._store.store_driver import HostDriver

INCREMENT = command((b"INCR", b"n"))


class Group:
    def __init__(self) -> None:
        self.machine = KeyValueMachine()
        self.host = HostDriver(self.machine)

    def ask(self, session: int, number: int, below: int, request: bytes = INCREMENT) -> object:
        return decode(self.host.propose(encode(session, number, below, request)))

    def repeat(self, session: int, number: int, below: int, request: bytes) -> object:
        return decode(self.host.propose(as_repetition(encode(session, number, below, request))))


@pytest.fixture
def group():
    return Group()


def test_a_repetition_gets_the_answer_of_the_first_time(group):
    assert [group.ask(1, 1, 1), group.ask(1, 2, 1), group.ask(1, 1, 1), group.ask(2, 1, 1)] == [1, 2, 1, 3]
    group.host.lead()  # another leader: what is committed stays
    assert [group.ask(1, 2, 1), group.ask(1, 3, 2)] == [2, 4]


def test_what_is_lost_with_a_leader_is_carried_out_again(group):
    group.host.evaluate(encode(1, 1, 1, INCREMENT))
    group.host.lead()
    assert group.ask(1, 1, 1) == 1


def test_a_copy_that_comes_after_its_outcome_was_learnt_does_nothing(group):
    for number in range(1, 5):
        group.ask(1, number, number)
    with pytest.raises(ValueError, match="evaluating"):
        group.ask(1, 3, 3)
    assert group.machine.get(b"n") == b"4"


def test_a_copy_is_not_checked_anew_after_a_later_request_of_its_lane_took_effect(group):
    """A request that changed nothing leaves no record. Run again, it would see later requests of its connection."""
    push, look, drop = (command(words.split()) for words in (b"RPUSH q a", b"LRANGE q 0 9", b"DEL q"))
    first = in_lane(1, 0)
    assert group.ask(1, in_lane(1, 3), first, push) == 1
    assert group.ask(1, in_lane(2, 3), first, look) == [b"a"]
    assert group.ask(1, in_lane(3, 4), first, INCREMENT) == 1
    assert group.ask(1, in_lane(2, 3), first, look) == [b"a"]  # another lane has no order with it
    assert group.ask(1, in_lane(4, 3), first, drop) == 1
    with pytest.raises(ValueError, match="evaluating"):
        group.ask(1, in_lane(2, 3), first, look)
    assert group.ask(1, in_lane(1, 3), first, push) == 1  # its answer is kept
    assert group.ask(1, in_lane(5, 3), first, look) == []
    assert group.ask(2, 2, 1, look) == []  # numbers without lanes have no order at all
    assert [group.ask(2, 3, 1), group.ask(2, 2, 1, look)] == [2, []]


def test_a_number_that_two_processes_gave_to_different_requests_is_refused(group):
    """One was forked from the other, or their machine was copied: neither may get the other's answer."""

    def ask(number, below, request=INCREMENT):
        return decode(group.host.propose(encode_for_client(1, number, below, request)))

    other = command((b"SET", b"order", b"second", b"NX"))
    assert [ask(1, 1), ask(2, 1), ask(1, 1)] == [1, 2, 1]
    for number in (1, 2):
        with pytest.raises(ValueError, match="evaluating"):
            ask(number, 1, other)
    assert group.machine.get(b"order") is None
    assert ask(3, 1, other) == b"OK"
    assert ask(4, 4) == 3
    with pytest.raises(ValueError, match="evaluating"):  # what was kept of the first is gone, and so is its number
        ask(3, 3, INCREMENT)


def test_any_order_of_copies_counts_each_request_once(group):
    """Several callers of one session: each request is sent again and again, also after its answer has come."""
    rng = random.Random(7)
    sent, waiting, answers = [], set(), {}
    while len(sent) < 500 or waiting:
        if len(sent) < 500 and len(waiting) < 5 and rng.random() < 0.3:
            number = len(sent) + 1
            waiting.add(number)
            sent.append((number, min(waiting)))
        elif sent:
            number, below = rng.choice([*sent[-12:], *(sent[number - 1] for number in sorted(waiting))])
            try:
                answer = group.ask(9, number, below)
            except ValueError:
                assert number not in waiting
                continue
            assert answers.setdefault(number, answer) == answer
            if rng.random() < 0.7:
                waiting.discard(number)  # else the answer is lost
    assert sorted(answers.values()) == list(range(1, 501))
    assert group.machine.get(b"n") == b"500"


def test_the_answer_to_a_repetition_is_final_although_it_changed_nothing(group):
    delete = command((b"DEL", b"n"))
    assert group.ask(1, 1, 1, delete) == 0
    assert group.machine.version == 0  # a first copy leaves no record
    assert group.repeat(1, 1, 1, delete) == 0
    group.host.lead()
    assert group.ask(2, 1, 1) == 1
    assert group.ask(1, 1, 1, delete) == group.repeat(1, 1, 1, delete) == 0
    assert group.machine.get(b"n") == b"1"


def test_a_long_answer_that_changed_nothing_is_final_but_not_stored(group):
    value, set_if_absent = b"x" * 100_000, command((b"SET", b"k", b"late", b"NX", b"GET"))
    group.host.propose(command((b"SET", b"k", value)))
    assert group.repeat(1, 1, 1, set_if_absent) == value
    group.host.propose(command((b"DEL", b"k")))
    with pytest.raises(ValueError, match="evaluating"):
        group.ask(1, 1, 1, set_if_absent)
    assert group.machine.get(b"k") is None


@pytest.mark.parametrize("order", [(3, 2), (2, 3)])
def test_a_late_copy_is_refused_whichever_request_reported_its_outcome(group, order):
    """A forwarder sends request 2 again after it has the outcome of 1. Request 3 left before that."""
    below = {2: 2, 3: 1}
    assert group.ask(1, 1, 1) == 1
    for number in order:
        group.ask(1, number, below[number])
    with contextlib.suppress(ValueError):
        assert group.ask(1, 1, 1) == 1
    assert group.machine.get(b"n") == b"3"


def test_the_answer_to_an_unknown_command_is_kept_in_an_atomic_write_of_its_own(group):
    """The command begins none. That of the request before is in the log already, and must not be continued."""
    assert group.ask(1, 1, 1) == 1
    with pytest.raises(ReplyError, match="unknown command"):
        group.repeat(1, 2, 2, command((b"NOTHING",)))
    assert group.machine.version == 2


def test_little_is_kept(group):
    before = group.machine.count(16)
    for number in range(1, 2000):
        group.ask(1, number, number)
    assert group.machine.count(16) == before + 1
