"""`Coordinator` over engines of every kind: where leases come from, what extends them and what ends them."""

from __future__ import annotations

import asyncio
import dataclasses
import threading
import types
from datetime import timedelta
from unittest import mock

import pytest
from tests.harness.forms import both_forms
from tests.harness.waiting import HANG_S, wait_until

from tenure._core.clock import now_ns
from tenure.coordinator import Coordinator
from tenure.engine.protocol import Engine, LeaseProvider, LeaseReader, ProposalResult, State
from tenure.errors import (
    Closed,
    InvalidArgument,
    MemberFailed,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    ProposalRefused,
    Timeout,
)

from .single_process import DurationEngine, LeaseKeepingEngine, SingleProcessEngine

SECOND = 1_000_000_000
HOUR = 3600 * SECOND
GRAIN_NS = 2**21  # a lease's end is rounded down to about this


def let_pass(duration_ns: int) -> None:
    until_ns = now_ns() + duration_ns
    wait_until(lambda: now_ns() > until_ns)


def end_of_lease(coordinator: Coordinator) -> tuple[int, int]:
    """The earliest and the latest instant at which the lease may end."""
    before, remaining = now_ns(), coordinator.lease_remaining_ns
    return before + remaining, now_ns() + remaining


def test_the_engines_of_these_tests_are_what_they_claim():
    assert isinstance(SingleProcessEngine(), Engine)
    assert not isinstance(SingleProcessEngine(), LeaseProvider)
    assert isinstance(DurationEngine(), LeaseProvider)
    assert not isinstance(DurationEngine(), LeaseReader)
    assert isinstance(LeaseKeepingEngine(), LeaseReader)


# ---------------------------------------------------------------------------------------------- where reads come from


def test_an_engine_that_takes_its_timeout_by_name_gets_it_in_seconds():
    class Noting(LeaseKeepingEngine):
        def lease_read(self, *, timeout=None):
            return timeout

    read = Coordinator(Noting()).lease_read
    assert [read(), read(2.0), read(timeout=3.0), read(timedelta(seconds=4))] == [None, 2.0, 3.0, 4.0]


def test_lease_reads_are_the_engines_own_methods_where_it_keeps_the_lease():
    class Positional(LeaseKeepingEngine):
        def lease_read(self, timeout=None):
            return super().lease_read(timeout=timeout)

    engine = Positional()
    coordinator = Coordinator(engine)
    assert coordinator.lease_read == engine.lease_read
    assert coordinator.try_lease_read == engine.try_lease_read
    coordinator.dispatch(b"a")
    assert coordinator.lease_read() == 1
    assert engine.quorum_reads == 0
    assert engine.callbacks == []  # the coordinator keeps nothing of its own


@pytest.mark.parametrize(
    "engine",
    [SingleProcessEngine(), DurationEngine(0), LeaseKeepingEngine(0)],
    ids=lambda engine: type(engine).__name__,
)
def test_every_lease_read_asks_a_quorum_where_there_are_no_leases(engine):
    coordinator = Coordinator(engine)
    assert coordinator.dispatch(b"a", timeout=1) == ProposalResult(1, 1, b"A")
    for asked in (1, 2, 3):
        assert coordinator.lease_read(timeout=1) == 1
        assert engine.quorum_reads == asked
    assert coordinator.try_lease_read() is None
    assert coordinator.lease_remaining_ns == 0


def test_a_lease_read_for_a_key_is_the_groups_lease_read():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    assert coordinator.lease_read_for_key(b"k", timeout=1) == 0
    assert engine.quorum_reads == 1
    coordinator.dispatch(b"a")
    assert coordinator.lease_read_for_key(b"k") == 1
    assert engine.quorum_reads == 1


def test_a_linearizable_read_asks_a_quorum_although_a_lease_holds():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() == 1
    assert coordinator.linearizable_read(timeout=1) == 1
    assert engine.quorum_reads == 1


# --------------------------------------------------------------------------------- the lease that a coordinator keeps


def test_no_lease_before_the_first_quorum():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    assert coordinator.try_lease_read() is None
    assert [coordinator.lease_read() for _ in range(100)] == [0] * 100
    assert engine.quorum_reads == 1


def test_a_quorum_read_extends_the_lease_from_the_instant_before_it_began():
    engine, asking = DurationEngine(lease_duration_ns=HOUR), []
    engine.during_read = lambda: (asking.append(now_ns()), let_pass(10 * GRAIN_NS))
    coordinator = Coordinator(engine)
    before = now_ns()
    coordinator.linearizable_read()
    earliest, latest = end_of_lease(coordinator)
    assert earliest <= asking[0] + HOUR
    assert before + HOUR - GRAIN_NS < latest


@pytest.mark.parametrize(
    ("before", "during"),
    [
        ("lose_leadership", ""),
        ("lose_leadership", "win_leadership"),
        ("", "lose_leadership"),
        ("", "lose_leadership win_leadership"),
    ],
)
def test_a_quorum_read_gives_no_lease_unless_the_member_led_in_one_term_although_callbacks_are_late(before, during):
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    engine.callbacks.clear()
    for step in before.split():
        getattr(engine, step)()
    engine.during_read = lambda: [getattr(engine, step)() for step in during.split()]
    coordinator.lease_read()
    assert coordinator.try_lease_read() is None


def test_h20_the_generation_of_a_quorum_read_is_taken_before_its_round():
    """A compiled engine withdraws only the word at once."""
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    engine.during_read = engine.callbacks[-1]
    coordinator.lease_read()
    assert coordinator.try_lease_read() is None


@pytest.mark.parametrize("earlier_terms", [0, 1, 2])
def test_h03_a_quorum_read_during_a_transfer_gives_no_lease(earlier_terms):
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    for _ in range(earlier_terms):
        engine.lose_leadership()
        engine.win_leadership()
    engine.report_loss()
    for asked in (1, 2):
        coordinator.lease_read()
        assert (engine.quorum_reads, coordinator.try_lease_read()) == (asked, None)
    coordinator.dispatch(b"the transfer was given up")
    coordinator._own.lease.invalidate()
    coordinator.lease_read()
    assert coordinator.try_lease_read() == 1


@pytest.mark.parametrize("transfers", [False, True])
def test_quorum_reads_give_a_lease_again_in_a_later_term(transfers):
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    for _ in range(3):
        if transfers:
            engine.report_loss()
        engine.lose_leadership()
        if transfers:
            coordinator.lease_read()
        engine.win_leadership()
        coordinator.lease_read()
        assert coordinator.try_lease_read() == 0


def test_an_engine_with_a_part_of_a_lease_provider_is_told_what_it_lacks(caplog):
    engine = SingleProcessEngine()
    engine.lease_duration_ns, engine.applied_index = HOUR, 0
    Coordinator(engine).lease_read()
    assert caplog.messages == [
        "every read will need a quorum: to use leases, SingleProcessEngine must define register_leader_loss_callback"
    ]


@pytest.mark.parametrize("has_aio", [False, True])
@pytest.mark.parametrize("first", ["lease_read", "dispatch"])
def test_asyncio_calls_extend_the_lease_too(first, has_aio):
    engine, threads = DurationEngine(), []
    engine.during_read = engine.before_commit = lambda: threads.append(threading.current_thread())
    if has_aio:

        async def propose(data, *, timeout):  # noqa: ASYNC109
            return engine.propose(data)

        async def linearizable_read(*, timeout):  # noqa: ASYNC109
            return engine.linearizable_read()

        engine.aio = types.SimpleNamespace(propose=propose, linearizable_read=linearizable_read)
    aio = Coordinator(engine).aio

    async def calls():
        await (aio.dispatch(b"a") if first == "dispatch" else aio.lease_read())
        return [await aio.lease_read() for _ in range(100)]

    assert asyncio.run(calls()) == [len(engine.log)] * 100
    assert [thread is threading.current_thread() for thread in threads] == [has_aio]


def test_read_over_another_engine_is_refused_with_the_remedy():
    with pytest.raises(InvalidArgument, match="call lease_read, and then read under the lock"):
        Coordinator(DurationEngine(), machine={}).read(len)


def test_a_commit_extends_the_lease_from_the_instant_before_its_dispatch():
    engine, committing = DurationEngine(lease_duration_ns=HOUR), []
    engine.before_commit = lambda: (committing.append(now_ns()), let_pass(10 * GRAIN_NS))
    coordinator = Coordinator(engine)
    before = now_ns()
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() == 1
    earliest, latest = end_of_lease(coordinator)
    assert earliest <= committing[0] + HOUR
    assert before + HOUR - GRAIN_NS < latest  # not much before either
    assert engine.quorum_reads == 0


def test_a_commit_that_took_longer_than_the_duration_gives_no_lease():
    engine = DurationEngine(lease_duration_ns=50_000_000)
    engine.before_commit = lambda: let_pass(50_000_000)
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() is None


def test_the_lease_ends_by_itself():
    engine = DurationEngine(lease_duration_ns=30_000_000)
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    let_pass(30_000_000)
    assert coordinator.try_lease_read() is None
    assert coordinator.lease_read(timeout=1) == 1
    assert engine.quorum_reads == 1


def test_a_lease_read_sees_what_was_applied_after_the_lease_was_extended():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    engine.propose(b"by somebody else")
    assert coordinator.try_lease_read() == 2


def test_h20_a_completion_after_leadership_was_lost_and_won_again_revives_no_lease():
    engine = DurationEngine()
    coordinator = Coordinator(engine)

    def lose_and_win_back() -> None:
        engine.lose_leadership()
        engine.win_leadership()

    engine.before_commit = lose_and_win_back
    term = engine.term
    engine.term = term  # the proposal is of this term
    result = coordinator.dispatch(b"a")
    assert result.term == term
    assert coordinator.try_lease_read() is None


def test_h20_the_generation_is_what_refuses_a_late_completion():
    """The role and the term look unchanged here: only the generation tells."""
    engine = DurationEngine()
    coordinator = Coordinator(engine)

    def lose_and_pretend() -> None:
        for fn in list(engine.callbacks):
            fn()

    engine.after_commit = lose_and_pretend
    coordinator.dispatch(b"a")
    assert engine.state is State.LEADER
    assert coordinator.try_lease_read() is None


def test_h30_a_leader_of_a_later_term_gets_no_lease_from_an_older_commit_although_the_callback_is_late():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    late = list(engine.callbacks)
    engine.callbacks.clear()

    def lose_and_win_back() -> None:
        engine.lose_leadership()
        engine.win_leadership()

    engine.after_commit = lose_and_win_back
    coordinator.dispatch(b"a")
    assert engine.state is State.LEADER
    assert coordinator.try_lease_read() is None
    late[0]()
    assert coordinator.try_lease_read() is None


def test_h30_no_lease_for_a_member_that_leads_no_more_although_the_callback_is_late():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    engine.callbacks.clear()
    engine.after_commit = engine.lose_leadership
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() is None


def test_no_lease_without_a_quorum():
    """An engine returns index 0 for an answer without a commit."""
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    engine.propose = lambda data, *, timeout=None: ProposalResult(0, engine.term, b"cached")
    assert coordinator.dispatch(b"a").value == b"cached"
    assert coordinator.try_lease_read() is None


def test_no_lease_for_a_command_that_another_member_committed():
    engine = DurationEngine()
    engine.lose_leadership()
    coordinator = Coordinator(engine)
    engine.propose = lambda data, *, timeout=None: ProposalResult(7, engine.term, b"forwarded")
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() is None


def test_no_lease_from_a_clock_that_cannot_be_read(monkeypatch):
    monkeypatch.setattr("tenure.coordinator._own_lease.now_ns", lambda: 0)
    engine = DurationEngine(lease_duration_ns=10**18)
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() is None


def test_the_lease_is_shortened_by_the_granularity_of_the_clock(monkeypatch):
    monkeypatch.setattr("tenure.coordinator._own_lease.granularity_ns", lambda: HOUR)
    coordinator = Coordinator(DurationEngine(3 * HOUR))
    coordinator.dispatch(b"a")
    assert HOUR < coordinator.lease_remaining_ns <= 2 * HOUR


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_call_succeeds_without_a_lease_if_leadership_ends_while_it_is_checked(is_closed):
    coordinator = Coordinator(engine := DurationEngine())
    following = dataclasses.replace(engine.status(), state=State.FOLLOWER)
    engine.status = mock.Mock(return_value=following, side_effect=Closed if is_closed else None)
    assert (coordinator.dispatch(b"a").value, coordinator.linearizable_read()) == (b"A", 1)
    assert coordinator.try_lease_read() is None


def test_h03_a_transfer_that_begins_just_after_a_commit_keeps_later_reads_from_starting_a_lease():
    coordinator = Coordinator(engine := DurationEngine())
    engine.after_commit = engine.report_loss
    coordinator.dispatch(b"a")
    coordinator.lease_read()
    assert coordinator.try_lease_read() is None


def test_h03_a_transfer_in_the_first_term_of_a_former_follower_gives_no_lease():
    (engine := DurationEngine()).lose_leadership()
    coordinator = Coordinator(engine)
    engine.win_leadership()
    engine.report_loss()
    coordinator.lease_read()
    assert coordinator.try_lease_read() is None


def test_the_first_callback_for_a_loss_ends_the_lease():
    coordinator = Coordinator(engine := DurationEngine())
    coordinator.dispatch(b"a")
    engine.callbacks[0]()
    assert coordinator.try_lease_read() is None


def test_the_applied_index_is_loaded_only_after_the_lease_was_found_valid():
    coordinator = Coordinator(DurationEngine())
    with mock.patch.object(DurationEngine, "applied_index", new_callable=mock.PropertyMock) as applied_index:
        assert coordinator.try_lease_read() is None
    applied_index.assert_not_called()


def test_loss_of_leadership_ends_the_lease_at_once():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() == 1
    engine.lose_leadership()
    assert coordinator.try_lease_read() is None
    engine.win_leadership()
    assert coordinator.try_lease_read() is None  # not even when it leads again
    coordinator.dispatch(b"b")
    assert coordinator.try_lease_read() == 2


def test_an_engine_that_says_not_leader_ends_the_lease_although_the_callback_is_late():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    engine.callbacks.clear()
    engine.lose_leadership()
    with pytest.raises(NotLeader):
        coordinator.dispatch(b"b")
    assert coordinator.try_lease_read() is None


@pytest.mark.parametrize(
    "error",
    [
        OutcomeUnknown("deadline"),
        Timeout("deadline"),
        InvalidArgument("conflict"),
        Overloaded(limit="uncommitted_bytes"),
        ProposalRefused("a conflict"),
        ValueError("a state machine's own"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_what_is_no_loss_of_leadership_neither_ends_nor_extends_the_lease(error):
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    remaining = coordinator.lease_remaining_ns

    def refuse() -> None:
        raise error

    engine.before_commit = refuse
    with pytest.raises(type(error)):
        coordinator.dispatch(b"b")
    assert coordinator.try_lease_read() == 1
    assert 0 < coordinator.lease_remaining_ns <= remaining


@both_forms
@pytest.mark.parametrize("error", [MemberFailed("stopped", cause="memory"), Closed("closed")], ids=["failed", "closed"])
def test_an_engine_that_has_stopped_ends_the_lease_although_the_callback_is_late(form, error):
    coordinator = Coordinator(engine := DurationEngine())
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() == 1
    engine.before_commit = mock.Mock(side_effect=error)
    with pytest.raises(type(error)):
        form(coordinator).dispatch(b"b")
    assert coordinator.try_lease_read() is None


def test_a_read_that_fails_leaves_the_lease_alone():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    engine.quorum_reachable = False
    with pytest.raises(Timeout):
        coordinator.linearizable_read(timeout=0.1)
    assert coordinator.try_lease_read() == 1


def test_an_older_completion_never_shortens_a_lease():
    engine = DurationEngine(lease_duration_ns=SECOND)
    coordinator = Coordinator(engine)
    entered, go_on = threading.Event(), threading.Event()

    def first_waits() -> None:
        engine.before_commit = lambda: None
        entered.set()
        assert go_on.wait(HANG_S)

    engine.before_commit = first_waits
    slow = threading.Thread(target=coordinator.dispatch, args=(b"slow",))
    slow.start()
    assert entered.wait(HANG_S)
    let_pass(10 * GRAIN_NS)
    coordinator.dispatch(b"fast")
    earliest, _ = end_of_lease(coordinator)
    go_on.set()
    slow.join(HANG_S)
    assert end_of_lease(coordinator)[1] >= earliest


# ---------------------------------------------------------------------------------------------------------------- end


@pytest.mark.parametrize("kind", [SingleProcessEngine, DurationEngine, LeaseKeepingEngine])
def test_after_close_nothing_is_answered(kind):
    engine = kind()
    with Coordinator(engine) as coordinator:
        coordinator.dispatch(b"a")
    assert engine.closed_with == [True]
    assert coordinator.try_lease_read() is None
    for call in (coordinator.lease_read, coordinator.linearizable_read, lambda: coordinator.dispatch(b"b")):
        with pytest.raises(Closed):
            call()
    coordinator.close()


def test_close_ends_the_lease_and_the_registration_and_may_leave_the_engine_open():
    engine = DurationEngine()
    coordinator = Coordinator(engine, close_engine=False)
    coordinator.dispatch(b"a")
    coordinator.close()
    assert coordinator.try_lease_read() is None
    assert engine.callbacks == []
    assert engine.state is State.LEADER
    with pytest.raises(Closed):
        coordinator.lease_read()


def test_a_second_close_calls_nothing_of_another_engine():
    class Strict(DurationEngine):
        def register_leader_loss_callback(self, fn):
            self.callbacks.append(fn)
            return lambda: self.callbacks.remove(fn)

    async def use(coordinator):
        async with coordinator:
            with pytest.raises(InvalidArgument, match="own engines"):
                coordinator.on_leadership_change(print)

    asyncio.run(use(coordinator := Coordinator(engine := Strict())))
    coordinator.close()
    assert (engine.callbacks, engine.closed_with) == ([], [True])


def test_a_closed_coordinator_reads_nothing_although_its_engine_runs():
    engine = LeaseKeepingEngine()
    coordinator = Coordinator(engine, close_engine=False)
    assert coordinator.try_lease_read() == 0
    coordinator.close()
    assert engine.state is State.LEADER
    assert coordinator.try_lease_read() is None
    with pytest.raises(Closed):
        coordinator.lease_read()
    with pytest.raises(Closed):
        coordinator.lease_read(timeout=1)


def test_a_dispatch_under_way_while_the_coordinator_closes_revives_nothing():
    engine = DurationEngine()
    coordinator = Coordinator(engine, close_engine=False)
    engine.after_commit = coordinator.close
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() is None


def test_kv_needs_the_store_below_the_engine():
    with pytest.raises(InvalidArgument, match="KeyValueMachine"):
        _ = Coordinator(SingleProcessEngine()).kv


def test_an_engine_that_has_a_machine_is_given_no_other() -> None:
    class Holding(SingleProcessEngine):
        state_machine = object()

    Coordinator(Holding(), machine=Holding.state_machine)
    with pytest.raises(InvalidArgument, match="omit this argument"):
        Coordinator(Holding(), machine=object())
