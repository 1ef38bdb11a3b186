"""Which turns a caller asks for after its conflicts, and when it rests. The clock and the store are simulated."""

import contextlib
import math
from typing import NamedTuple

import pytest

from tenure._api import turns
from tenure._api.activity import activity_of
from tenure._api.codec import locks
from tenure._api.codec_python import split_lock
from tenure._api.cross_group.read_sets import claim_wait_command
from tenure._api.cross_group.turn_ranges import EXCLUSIVE, TurnRanges, range_of_key, turn_name
from tenure._api.turns import Reads, Turn, TurnBudget, Turns
from tenure._api.waits import run_blocking
from tenure._wire.varints import decode_varint
from tenure.errors import Closed, CommandFailed, InvalidArgument, Timeout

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


@pytest.mark.parametrize(
    ("lost_s", "left_s", "rest_s"),
    [([0.5], None, 0), ([0.5, 0.25], None, 3), ([0.75, 0.25], None, 3), ([0.25], 1, 0), ([0.25], 0.75, 1)],
)
def test_caller_rests_once_it_has_lost_half_a_second_or_could_not_rest_later(clock, lost_s, left_s, rest_s):
    ration = TurnBudget()
    ration.deadline = left_s and clock.now_s + left_s
    for seconds in lost_s:
        ration.charge(seconds)
    while ration.is_resting():
        clock.advance(0.125)
    assert clock.elapsed_s == rest_s


@pytest.mark.parametrize(("key", "is_read"), [(b"a", False), (b"b", True), (b"c", True), (b"d", False), (b"z", True)])
def test_reads_include_the_whole_range_of_a_listing(key, is_read):
    assert Reads(0, [(b"b", b"d")], [(b"x", None)]).include(key) is is_read


class Request(NamedTuple):
    name: bytes
    holder: int
    ttl_ms: int
    wait_ms: int
    cover: TurnRanges
    is_exclusive: bool
    timeout_s: float


class Group:
    """Gives the `answers`, and then grants every turn with the token 7. Each request takes `delay_s`."""

    def __init__(self, clock):
        self.clock, self.answers, self.delay_s = clock, [], 0.0
        self.requests, self.released, self.queries = [], [], []

    def attach(self):
        pass

    def send(self, request, timeout_s):
        name, head, ttl, wait, tail = split_lock(request)
        holder, ttl_ms, wait_ms = (decode_varint(field)[0] for field in (head[3 + len(name) :], ttl, wait))
        if locks.kind_of(request) == locks.RELEASE:
            self.released.append((name, holder))
        else:
            note = tail[decode_varint(tail)[1] : -1]
            cover, is_exclusive = TurnRanges.decode(note), note.endswith(EXCLUSIVE)
            self.requests.append(Request(name, holder, ttl_ms, wait_ms, cover, is_exclusive, timeout_s))
            self.clock.advance(self.delay_s)
        if isinstance(answer := self.answers.pop(0) if self.answers else b"\7", Exception):
            raise answer
        return answer

    async def send_async(self, request, timeout_s):
        return self.send(request, timeout_s)

    async def query_async(self, *arguments):
        self.queries.append(arguments)


@pytest.fixture
def groups(clock, background):
    return [Group(clock) for _ in range(3)]


@pytest.fixture
def group(groups):
    return groups[0]


@pytest.fixture(params=["blocking", "asyncio"])
def take(request):
    if request.param == "blocking":
        return lambda turn, deadline=None: turn.take(deadline)
    return lambda turn, deadline=None: run_blocking(turn.take_async(deadline))


def reads_of(keys, database=0, listed=()):
    return Reads(database, [range_of_key(key.encode()) for key in keys], listed)


def cover_of(keys, database=0):
    return TurnRanges(database).extended(reads_of(keys).ranges)


def conflicted(group, keys="a", key=b"a"):
    turn = Turn(group)
    turn.record_conflict(group, reads_of(keys), key)
    return turn


def test_turn_is_acquired_proved_counted_and_released_once(clock, background, group, take):
    group.delay_s = 0.5
    take(turn := conflicted(group, "ab", b"b"))
    (request,), activity = group.requests, activity_of(group)
    assert request == (turn_name(b"b"), request.holder, 250, 2000, cover_of("ab"), False, 2.0)
    assert turn.proof == (request.name, 7, request.holder)
    counters = (activity.turns, activity.exclusive_turns, activity.turn_wait_us)
    assert [counter.add(0, 1 << 62) for counter in counters] == [1, 0, 500_000]
    group.answers = [Closed()]  # the lock then expires
    turn.end()
    turn.end()
    background.advance(0)
    assert (turn.proof, group.released) == (None, [(request.name, request.holder)])


@pytest.mark.parametrize("answer", [b"\0", Timeout(), Closed()], ids=repr)
def test_caller_without_a_turn_leaves_the_queue_and_goes_on(background, group, take, answer):
    group.answers = [answer]
    take(turn := conflicted(group))
    background.advance(0)
    assert (turn.proof, group.released) == (None, [group.requests[0][:2]])


@pytest.mark.parametrize(("answer", "took_s", "wait_ms"), [(b"\0", 1, 2000), (b"\0", 1.25, 4000), (b"\7", 2, 2000)])
def test_only_a_long_wait_in_vain_lengthens_the_next(group, answer, took_s, wait_ms):
    group.answers, group.delay_s = [answer], took_s
    (turn := conflicted(group)).take(None)
    turn.end()
    turn.take(None)
    assert group.requests[1].wait_ms == wait_ms


@pytest.mark.parametrize(
    ("left_s", "took_s", "timeouts_s", "is_too_late"),
    [(0.5, 0.25, [0.5], False), (0.5, 0.4995, [0.5], True), (0, 0, [], False), (9, 0, [2], False)],
)
def test_wait_ends_at_the_deadline(clock, group, take, left_s, took_s, timeouts_s, is_too_late):
    group.delay_s = took_s
    with pytest.raises(Timeout) if is_too_late else contextlib.nullcontext():
        take(conflicted(group), clock.now_s + left_s)
    assert [request.timeout_s for request in group.requests] == timeouts_s


@pytest.mark.parametrize(
    ("took_s", "ttl_ms"), [(0.0625, None), (0.125, 500), (0.1875, 750), (0.375, 1500), (0.75, 2000)]
)
def test_turn_is_kept_if_another_attempt_fits_and_otherwise_lengthened(clock, group, take, took_s, ttl_ms):
    take(turn := conflicted(group))
    clock.advance(took_s)
    turn.record_conflict(group, reads_of("a"), b"a")
    take(turn)
    assert [request.ttl_ms for request in group.requests[1:]] == ([ttl_ms] if ttl_ms else [])


def test_conflict_that_is_no_loss_earns_no_exclusive_turn(group):
    turn = conflicted(group)
    for _ in range(5):
        turn.take(None)
        turn.record_conflict(group, reads_of("a"), b"a", is_loss=False)
    assert (turn.losses, len(group.requests)) == (0, 1)


@pytest.mark.parametrize(
    ("is_held", "reads", "key", "name", "cover"),
    [
        pytest.param(True, reads_of("b"), b"b", b"b", cover_of("ab"), id="it grows"),
        pytest.param(False, reads_of("b"), None, b"a", cover_of("ab"), id="an unknown key keeps the name"),
        pytest.param(True, reads_of("b", 1), b"b", b"b", cover_of("b", 1), id="another database"),
        pytest.param(
            False, reads_of("b", 0, [(b"b", b"x")]), b"b", b"b", cover_of("ab"), id="a listing covers what it reached"
        ),
        pytest.param(
            True,
            reads_of("b", 0, [(b"b", b"x")]),
            b"b",
            b"b",
            cover_of("a").extended([(b"b", b"x")]),
            id="a listing that has outgrown a turn is covered completely",
        ),
    ],
)
def test_name_and_cover_of_the_next_turn(group, is_held, reads, key, name, cover):
    turn = conflicted(group)
    if is_held:
        turn.take(None)
    turn.record_conflict(group, reads, key)
    turn.take(None)
    assert (group.requests[-1].name, group.requests[-1].cover) == (turn_name(name), cover)


@pytest.mark.parametrize(("keys", "name"), [("cb", b"b"), ("", b"")])
def test_first_turn_after_a_conflict_on_an_unknown_key_is_named_after_the_first_key(group, keys, name):
    conflicted(group, keys, None).take(None)
    assert group.requests[0].name == turn_name(name)


def test_turn_moves_to_the_group_of_the_conflict(background, groups):
    (turn := conflicted(groups[0])).take(None)
    turn.record_conflict(groups[1], reads_of("b"), b"b")
    turn.take(None)
    background.advance(0)
    assert (len(groups[0].released), groups[1].requests[0].cover) == (1, cover_of("b"))


@pytest.mark.parametrize("refusal", [InvalidArgument(), CommandFailed(), None], ids=repr)
def test_turn_that_is_too_large_covers_only_the_conflicts(group, monkeypatch, refusal):
    turn = conflicted(group, "ab", b"a")
    turn.record_conflict(group, Reads(0, [(b"m", b"p"), (b"x", b"y")]), b"m")
    turn.record_conflict(group, reads_of("b"), b"c")
    if refusal is None:
        monkeypatch.setattr(turns, "MAX_COVER_BYTES", 20)
    else:
        group.answers = [refusal]
        turn.take(None)
    turn.take(None)
    assert group.requests[-1][4:6] == (cover_of("ac").extended([(b"m", b"p")]), False)


def conflict(all_turns, groups, keys, key, **options):
    """Record a conflict. `keys` has what the attempt has read in each group."""
    reads = {group: reads_of(own) for group, own in reversed([*zip(groups, keys, strict=True)]) if own}
    all_turns.record_conflict(groups, reads, key, **options)


def held(all_turns, groups):
    return [groups.index(group) for group, turn in all_turns.by_group.items() if turn.proof]


@pytest.mark.parametrize("are_exclusive", [False, True])
def test_turns_are_taken_in_the_order_of_the_groups_and_named_after_their_own_keys(groups, take, are_exclusive):
    all_turns = Turns(are_exclusive=are_exclusive)
    conflict(all_turns, groups, ["ba", "", "yz"], b"z")
    assert not all_turns.are_held()
    take(all_turns)
    assert held(all_turns, groups) == [0, 2]
    assert [(one.name, one.cover, one.is_exclusive) for group in groups for one in group.requests] == [
        (turn_name(b"a"), cover_of("ab"), are_exclusive),
        (turn_name(b"z"), cover_of("yz"), are_exclusive),
    ]


@pytest.mark.parametrize(
    ("first", "second", "kept", "then_held"),
    [
        pytest.param(["a", "m", ""], ["a", "m", ""], [0, 1], [0, 1], id="the same reads"),
        pytest.param(["a", "m", ""], ["a", "", ""], [0, 1], [0, 1], id="fewer groups"),
        pytest.param(["a", "m", ""], ["b", "m", ""], [], [0, 1], id="a new key in the lower group"),
        pytest.param(["a", "m", ""], ["a", "n", ""], [], [0, 1], id="a new key in the higher group"),
        pytest.param(["a", "m", ""], ["", "", "z"], [], [0, 1, 2], id="a further group"),
        pytest.param(["", "m", ""], ["a", "", "z"], [], [0, 1, 2], id="two further groups"),
        pytest.param(["a", "", ""], ["", "m", ""], [], [1], id="another single group"),
    ],
)
def test_caller_that_must_queue_again_keeps_no_turn(background, groups, first, second, kept, then_held):
    """Otherwise it would deadlock with a caller that holds the lower turn and waits for the higher one."""
    all_turns = Turns()
    conflict(all_turns, groups, first, None)
    all_turns.take(None)
    conflict(all_turns, groups, second, None, is_loss=False)
    background.advance(0)
    assert (held(all_turns, groups), all_turns.are_held()) == (kept, bool(kept))
    assert sum(len(group.requests) - len(group.released) for group in groups) == len(kept)
    all_turns.take(None)
    assert held(all_turns, groups) == then_held


@pytest.mark.parametrize(("options", "losses"), [({}, 1), ({"is_loss": False}, 0)])
def test_loss_counts_in_every_group(groups, options, losses):
    all_turns = Turns()
    conflict(all_turns, groups, ["a", "m", ""], b"a")
    all_turns.take(None)
    conflict(all_turns, groups, ["a", "m", ""], b"a", **options)
    assert [turn.losses for turn in all_turns.by_group.values()] == [losses] * 2


def test_turn_keeps_its_cover_when_a_further_group_joins(groups):
    conflict(all_turns := Turns(), groups, ["a", "m", ""], b"a")
    conflict(all_turns, groups, ["b", "", "z"], b"b")
    all_turns.take(None)
    assert [group.requests[0].cover for group in groups] == [cover_of("ab"), cover_of("m"), cover_of("z")]


def test_single_turn_is_named_after_the_conflict_even_if_that_key_was_not_read(groups):
    conflict(all_turns := Turns(), groups, ["a", "", ""], b"z")
    all_turns.take(None)
    assert groups[0].requests[0][::4] == (turn_name(b"z"), cover_of("a"))
    assert not groups[0].requests[0].is_exclusive


@pytest.mark.parametrize(("busy", "kept"), [(0, [0]), (1, [0, 1]), (2, [0, 1, 2]), (None, [0, 1, 2])])
def test_turns_above_a_busy_group_are_released(groups, busy, kept):
    conflict(all_turns := Turns(), groups, "amz", b"a")
    all_turns.take(None)
    all_turns.give_way(None if busy is None else groups[busy])
    assert (held(all_turns, groups), all_turns.are_held()) == (kept, True)


def test_all_turns_share_one_deadline(clock, groups, take):
    conflict(all_turns := Turns(), groups, "amz", b"a")
    groups[0].delay_s = 0.25
    take(all_turns, clock.now_s + 1)
    assert [group.requests[0].timeout_s for group in groups] == [1, 0.75, 0.75]


def test_asyncio_caller_outwaits_a_claim_once(clock, group):
    all_turns = Turns()
    all_turns.claimed = group, (b"a", b"b")
    for _ in range(2):
        run_blocking(all_turns.take_async(clock.now_s + 3))
    assert group.queries == [(claim_wait_command((b"a", b"b")), 3)]
