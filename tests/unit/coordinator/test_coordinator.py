"""Tests for how `Coordinator` acquires, extends and revokes leases with each kind of engine."""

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
GRAIN_NS = 2**21  # approximate rounding of the lease expiry


def let_pass(duration_ns: int) -> None:
    until_ns = now_ns() + duration_ns
    wait_until(lambda: now_ns() > until_ns)


def end_of_lease(coordinator: Coordinator) -> tuple[int, int]:
    """Return lower and upper bounds on the lease expiry."""
    before, remaining = now_ns(), coordinator.lease_remaining_ns
    return before + remaining, now_ns() + remaining


def test_fake_engines_implement_the_expected_protocols():
    assert isinstance(SingleProcessEngine(), Engine)
    assert not isinstance(SingleProcessEngine(), LeaseProvider)
    assert isinstance(DurationEngine(), LeaseProvider)
    assert not isinstance(DurationEngine(), LeaseReader)
    assert isinstance(LeaseKeepingEngine(), LeaseReader)


# ---- read paths


def test_keyword_only_timeout_is_passed_to_the_engine_in_seconds():
    class Noting(LeaseKeepingEngine):
        def try_lease_read(self):
            return None

        def lease_read(self, *, timeout=None):
            return timeout

    read = Coordinator(Noting()).lease_read
    assert [read(), read(2.0), read(timeout=3.0), read(timedelta(seconds=4))] == [None, 2.0, 3.0, 4.0]


def test_lease_reads_are_delegated_if_engine_manages_the_lease():
    class Positional(LeaseKeepingEngine):
        def lease_read(self, timeout=None):
            return super().lease_read(timeout=timeout)

    engine = Positional()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    assert (coordinator.lease_read(), coordinator.try_lease_read()) == (1, 1)
    assert coordinator.read_counts() == (2, 0)
    assert engine.quorum_reads == 0
    assert engine.callbacks == []  # the coordinator has no lease to revoke


@pytest.mark.parametrize(
    "engine",
    [SingleProcessEngine(), DurationEngine(0), LeaseKeepingEngine(0)],
    ids=lambda engine: type(engine).__name__,
)
def test_lease_read_uses_a_quorum_if_leases_are_unavailable(engine):
    coordinator = Coordinator(engine)
    assert coordinator.dispatch(b"a", timeout=1) == ProposalResult(1, 1, b"A")
    for asked in (1, 2, 3):
        assert coordinator.lease_read(timeout=1) == 1
        assert engine.quorum_reads == asked
    assert coordinator.try_lease_read() is None
    assert coordinator.lease_remaining_ns == 0


def test_lease_read_for_key_uses_the_group_lease():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    assert coordinator.lease_read_for_key(b"k", timeout=1) == 0
    assert engine.quorum_reads == 1
    coordinator.dispatch(b"a")
    assert coordinator.lease_read_for_key(b"k") == 1
    assert engine.quorum_reads == 1


def test_linearizable_read_uses_a_quorum_even_with_a_valid_lease():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() == 1
    assert coordinator.linearizable_read(timeout=1) == 1
    assert engine.quorum_reads == 1


# ---- leases kept by the coordinator


def test_first_quorum_read_establishes_the_lease():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    assert coordinator.try_lease_read() is None
    assert [coordinator.lease_read() for _ in range(100)] == [0] * 100
    assert engine.quorum_reads == 1


def test_quorum_read_extends_the_lease_from_its_start_time():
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
def test_quorum_read_grants_no_lease_after_an_unreported_leadership_change(before, during):
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    engine.callbacks.clear()
    for step in before.split():
        getattr(engine, step)()
    engine.during_read = lambda: [getattr(engine, step)() for step in during.split()]
    coordinator.lease_read()
    assert coordinator.try_lease_read() is None


def test_h20_lease_generation_is_sampled_before_the_quorum_read():
    """A compiled engine invalidates the lease word at once, but reports the loss later."""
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
    coordinator._own_lease.lease.invalidate()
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


def test_incomplete_lease_provider_logs_the_missing_method(caplog):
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


def test_read_with_a_custom_engine_raises_and_suggests_lease_read():
    with pytest.raises(InvalidArgument, match="call lease_read, and then read under the lock"):
        Coordinator(DurationEngine(), machine={}).read(len)


def test_commit_extends_the_lease_from_the_dispatch_time():
    engine, committing = DurationEngine(lease_duration_ns=HOUR), []
    engine.before_commit = lambda: (committing.append(now_ns()), let_pass(10 * GRAIN_NS))
    coordinator = Coordinator(engine)
    before = now_ns()
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() == 1
    earliest, latest = end_of_lease(coordinator)
    assert earliest <= committing[0] + HOUR
    assert before + HOUR - GRAIN_NS < latest
    assert engine.quorum_reads == 0


def test_commit_slower_than_the_lease_duration_grants_no_lease():
    engine = DurationEngine(lease_duration_ns=50_000_000)
    engine.before_commit = lambda: let_pass(50_000_000)
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() is None


def test_lease_expires_after_its_duration():
    engine = DurationEngine(lease_duration_ns=30_000_000)
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    let_pass(30_000_000)
    assert coordinator.try_lease_read() is None
    assert coordinator.lease_read(timeout=1) == 1
    assert engine.quorum_reads == 1


def test_lease_read_sees_entries_applied_after_the_lease_was_extended():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    engine.propose(b"by somebody else")
    assert coordinator.try_lease_read() == 2


def test_h20_commit_spanning_a_reelection_grants_no_lease():
    engine = DurationEngine()
    coordinator = Coordinator(engine)

    def lose_and_win_back() -> None:
        engine.lose_leadership()
        engine.win_leadership()

    engine.before_commit = lose_and_win_back
    term = engine.term
    engine.term = term  # the term of the proposal
    result = coordinator.dispatch(b"a")
    assert result.term == term
    assert coordinator.try_lease_read() is None


def test_h20_stale_generation_prevents_lease_extension():
    """The role and term stay the same; only the generation changes."""
    engine = DurationEngine()
    coordinator = Coordinator(engine)

    def lose_and_pretend() -> None:
        for fn in list(engine.callbacks):
            fn()

    engine.after_commit = lose_and_pretend
    coordinator.dispatch(b"a")
    assert engine.state is State.LEADER
    assert coordinator.try_lease_read() is None


def test_h30_old_term_commit_grants_no_lease_if_callback_is_late():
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


def test_h30_deposed_leader_gets_no_lease_if_callback_is_late():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    engine.callbacks.clear()
    engine.after_commit = engine.lose_leadership
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() is None


def test_reply_without_a_commit_grants_no_lease():
    """Index 0 means that nothing was committed."""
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


def test_no_lease_if_the_clock_is_unreadable(monkeypatch):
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
def test_leadership_loss_during_check_grants_no_lease_but_call_succeeds(is_closed):
    coordinator = Coordinator(engine := DurationEngine())
    following = dataclasses.replace(engine.status(), state=State.FOLLOWER)
    engine.status = mock.Mock(return_value=following, side_effect=Closed if is_closed else None)
    assert (coordinator.dispatch(b"a").value, coordinator.linearizable_read()) == (b"A", 1)
    assert coordinator.try_lease_read() is None


def test_h03_reads_grant_no_lease_after_commit_then_transfer():
    coordinator = Coordinator(engine := DurationEngine())
    engine.after_commit = engine.report_loss
    coordinator.dispatch(b"a")
    coordinator.lease_read()
    assert coordinator.try_lease_read() is None


def test_h03_newly_elected_leader_gets_no_lease_during_a_transfer():
    (engine := DurationEngine()).lose_leadership()
    coordinator = Coordinator(engine)
    engine.win_leadership()
    engine.report_loss()
    coordinator.lease_read()
    assert coordinator.try_lease_read() is None


def test_first_leader_loss_callback_revokes_the_lease():
    coordinator = Coordinator(engine := DurationEngine())
    coordinator.dispatch(b"a")
    engine.callbacks[0]()
    assert coordinator.try_lease_read() is None


def test_applied_index_is_read_after_the_lease_check():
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
    assert coordinator.try_lease_read() is None  # re-election does not restore the lease
    coordinator.dispatch(b"b")
    assert coordinator.try_lease_read() == 2


def test_not_leader_error_revokes_the_lease_before_the_callback():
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
def test_errors_unrelated_to_leadership_leave_the_lease_unchanged(error):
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
def test_stopped_engine_error_revokes_the_lease_before_the_callback(form, error):
    coordinator = Coordinator(engine := DurationEngine())
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() == 1
    engine.before_commit = mock.Mock(side_effect=error)
    with pytest.raises(type(error)):
        form(coordinator).dispatch(b"b")
    assert coordinator.try_lease_read() is None


def test_failed_read_does_not_revoke_the_lease():
    engine = DurationEngine()
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    engine.quorum_reachable = False
    with pytest.raises(Timeout):
        coordinator.linearizable_read(timeout=0.1)
    assert coordinator.try_lease_read() == 1


def test_out_of_order_completion_never_shortens_the_lease():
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


# ---- closing


@pytest.mark.parametrize("kind", [SingleProcessEngine, DurationEngine, LeaseKeepingEngine])
def test_calls_after_close_raise_closed(kind):
    engine = kind()
    with Coordinator(engine) as coordinator:
        coordinator.dispatch(b"a")
    assert engine.closed_with == [True]
    assert coordinator.try_lease_read() is None
    for call in (coordinator.lease_read, coordinator.linearizable_read, lambda: coordinator.dispatch(b"b")):
        with pytest.raises(Closed):
            call()
    coordinator.close()


def test_close_revokes_lease_and_callbacks_even_if_the_engine_stays_open():
    engine = DurationEngine()
    coordinator = Coordinator(engine, close_engine=False)
    coordinator.dispatch(b"a")
    coordinator.close()
    assert coordinator.try_lease_read() is None
    assert engine.callbacks == []
    assert engine.state is State.LEADER
    with pytest.raises(Closed):
        coordinator.lease_read()


def test_close_is_idempotent_with_a_custom_engine():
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


def test_closed_coordinator_rejects_reads_while_its_engine_still_runs():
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


def test_dispatch_racing_with_close_does_not_restore_the_lease():
    engine = DurationEngine()
    coordinator = Coordinator(engine, close_engine=False)
    engine.after_commit = coordinator.close
    coordinator.dispatch(b"a")
    assert coordinator.try_lease_read() is None


def test_kv_requires_a_key_value_machine():
    with pytest.raises(InvalidArgument, match="KeyValueMachine"):
        _ = Coordinator(SingleProcessEngine()).kv


def test_machine_argument_must_match_the_engines_machine() -> None:
    class Holding(SingleProcessEngine):
        state_machine = object()

    Coordinator(Holding(), machine=Holding.state_machine)
    with pytest.raises(InvalidArgument, match="omit this argument"):
        Coordinator(Holding(), machine=object())
