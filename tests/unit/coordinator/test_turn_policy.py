"""Which turns a caller asks for after its conflicts, and when it rests. The clock and the store are simulated."""

import contextlib
import math

import pytest

from tenure._api import turns
from tenure._api.cross_group.turn_ranges import EXCLUSIVE, range_of_key
from tenure._api.turns import Reads, Turn

KEY = b"hot"


class Caller:
    """A caller whose attempts all conflict. It is also its own backend, which grants each turn unless `is_queued`."""

    def __init__(self, monkeypatch):
        self.now, self.is_queued, self.waits_s, self.kind = 0.0, False, [], None
        monkeypatch.setattr(turns, "now_s", lambda: self.now)
        monkeypatch.setattr(turns, "encode_lock", lambda *fields: fields[-1])
        monkeypatch.setattr(Turn, "end", Turn.record_end)

    def send(self, note, wait_s):
        self.kind = "exclusive" if note.endswith(EXCLUSIVE) else "ordinary"
        self.waits_s.append(wait_s)
        self.now += wait_s * self.is_queued
        return b"\0" if self.is_queued else b"\1"

    def lose(self, attempts, took_s, *, timeout_s=math.inf, is_reader=False):
        """Return the kind of turn in which each attempt was made, or None."""
        turn, kinds, deadline = Turn(self, is_exclusive=is_reader), [], self.now + timeout_s
        while True:
            kinds.append(turn.proof and self.kind)
            self.now += took_s
            if len(kinds) == attempts or self.now + turns.MIN_ATTEMPT_S >= deadline:
                return kinds
            turn.record_conflict(self, Reads(0, [range_of_key(KEY)]), KEY)
            turn.take(deadline)


@pytest.fixture
def caller(monkeypatch):
    return Caller(monkeypatch)


def test_turn_becomes_exclusive_after_two_losses_in_it(caller):
    assert caller.lose(5, 0.001) == [None, "ordinary", "ordinary", "exclusive", "exclusive"]
    assert len(caller.waits_s) == 2


def test_one_loss_earns_an_exclusive_turn_if_the_ordinary_one_has_no_time_left(caller):
    assert caller.lose(3, 0.2) == [None, "ordinary", "exclusive"]


def test_expired_turn_is_no_loss(caller):
    assert caller.lose(4, 1.5) == [None, "ordinary", "ordinary", "exclusive"]


def test_reader_takes_exclusive_turns_at_once_and_does_not_rest_after_losses_in_time(caller):
    assert caller.lose(14, 0.1, is_reader=True) == [None, *["exclusive"] * 13]


@pytest.mark.parametrize("took_s", [0.001, 0.05, 0.3, 1.5, 2.5])
def test_caller_that_cannot_win_has_a_turn_for_a_fifth_of_the_time(caller, took_s):
    kinds = caller.lose(10_000, took_s)
    assert 1 / 6 < 1 - kinds.count(None) / len(kinds) < 1 / 4 + 0.001


@pytest.mark.parametrize("timeout_s", [0.1, 0.3, 0.6, 1, 3, 10])
@pytest.mark.parametrize("took_s", [0.001, 0.01, 0.05, 0.3])
def test_caller_that_starts_over_after_each_timeout_delays_plain_writes_for_at_most_a_third_of_the_time(
    caller, took_s, timeout_s
):
    kinds = caller.lose(math.inf, took_s, timeout_s=timeout_s)
    assert kinds.count("exclusive") / len(kinds) <= 1 / 3


def test_caller_whose_turn_has_not_come_waits_twice_as_long_for_the_next(caller):
    caller.is_queued = True
    caller.lose(4, 0.001)
    assert caller.waits_s == [turns.FIRST_WAIT_S * factor for factor in (1, 2, 4)]


@pytest.mark.parametrize(("queued", "wait_s"), [(10, 2), (100, 5), (300, 10)])
def test_caller_waits_longer_for_its_first_turn_if_many_others_in_its_process_are_waiting(caller, queued, wait_s):
    with contextlib.ExitStack() as stack:
        for _ in range(queued):
            stack.enter_context(Turn(caller)._acquiring(None))
        caller.lose(2, 0.001)
    caller.lose(2, 0.001)
    assert caller.waits_s == [wait_s, turns.FIRST_WAIT_S]
