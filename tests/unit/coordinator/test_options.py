"""Tests that `Coordinator` forwards commands, timeouts and options to each kind of engine."""

import asyncio
import threading
from datetime import timedelta
from types import SimpleNamespace
from unittest import mock

import pytest
from tests.harness.forms import both_forms

from tenure.coordinator import Coordinator
from tenure.engine.protocol import ProposalResult
from tenure.errors import Closed, Timeout

from .single_process import DurationEngine, LeaseKeepingEngine, SingleProcessEngine

TIMEOUTS = ((None, None), (0, 0), (2.5, 2.5), (timedelta(days=1, milliseconds=500), 86400.5))  # (input, seconds)


def add_aio(engine):
    engine.aio = SimpleNamespace(
        propose=mock.AsyncMock(side_effect=engine.propose),
        linearizable_read=mock.AsyncMock(side_effect=engine.linearizable_read),
    )


@pytest.fixture(params=[False, True], ids=["without aio", "with aio"])
def has_aio(request):
    return request.param


@pytest.fixture(params=[SingleProcessEngine, DurationEngine, LeaseKeepingEngine])
def engine(request, has_aio):
    """An engine that has applied one command, records its calls, and accepts every option of `propose`."""
    engine = request.param()
    (propose := engine.propose)(b"first")
    engine.propose = mock.Mock(side_effect=lambda data, **_: propose(data))
    engine.linearizable_read = mock.Mock(wraps=engine.linearizable_read)
    engine.close = mock.Mock(wraps=engine.close)
    if has_aio:
        add_aio(engine)
    return engine


def blocking_once(coordinator, request, timeout):
    return coordinator.dispatch_once(request, timeout=timeout)


def awaited_once(coordinator, request, timeout):
    add_aio(coordinator.engine)
    return asyncio.run(coordinator.dispatch_once_for_asyncio(request, timeout))


@both_forms
@pytest.mark.parametrize("options", [{}, {"forward": False}], ids=str)
def test_dispatch_passes_the_timeout_to_the_engine_in_seconds(engine, form, options):
    coordinator = form(Coordinator(engine, **options))
    for index, (timeout, seconds) in enumerate(TIMEOUTS, 2):
        assert coordinator.dispatch(b"a", timeout=timeout) == ProposalResult(index, 1, b"A")
        engine.propose.assert_called_with(b"a", timeout=seconds, **options)


@pytest.mark.parametrize("has_aio", [False])
@pytest.mark.parametrize("dispatch_once", [blocking_once, awaited_once])
@pytest.mark.parametrize(("forward", "options"), [(True, {"once": True}), (False, {"forward": False})])
def test_forwardable_request_is_deduplicated(engine, dispatch_once, forward, options):
    with Coordinator(engine, forward=forward, close_engine=False) as coordinator:
        assert dispatch_once(coordinator, b"a", 2.5) == ProposalResult(2, 1, b"A")
        assert coordinator.try_lease_read() == (2 if isinstance(engine, DurationEngine) else None)
    with pytest.raises(Closed):
        dispatch_once(coordinator, b"b", 2.5)
    engine.propose.assert_called_once_with(b"a", timeout=2.5, **options)


@pytest.mark.parametrize("dispatch_once", [blocking_once, awaited_once])
def test_dispatch_once_works_with_an_engine_without_deduplication(dispatch_once):
    assert dispatch_once(Coordinator(SingleProcessEngine()), b"a", None) == ProposalResult(1, 1, b"A")


@both_forms
@pytest.mark.parametrize("call", ["lease_read", "linearizable_read"])
def test_quorum_read_passes_the_timeout_to_the_engine_in_seconds(engine, form, call):
    engine.lose_leadership()
    read = getattr(form(Coordinator(engine)), call)
    assert [read(timeout) for timeout, _ in TIMEOUTS] == [1] * len(TIMEOUTS)
    assert engine.linearizable_read.mock_calls == [mock.call(timeout=seconds) for _, seconds in TIMEOUTS]


def test_lease_read_for_key_forwards_its_timeout(engine):
    engine.lose_leadership()
    assert Coordinator(engine).lease_read_for_key(b"key", 2.5) == 1
    engine.linearizable_read.assert_called_once_with(timeout=2.5)


def test_a_timeout_is_not_mistaken_for_another_parameter_of_the_engine():
    class Keyed(LeaseKeepingEngine):
        def try_lease_read(self):
            return None

        def lease_read(self, key=None, timeout=None):
            return key, timeout

    assert Coordinator(Keyed()).lease_read(2.5) == (None, 2.5)


@both_forms
def test_a_linearizable_read_ignores_the_lease(engine, form):
    coordinator = form(Coordinator(engine))
    coordinator.dispatch(b"a")
    assert (coordinator.linearizable_read(), engine.quorum_reads) == (2, 1)


@both_forms
@pytest.mark.parametrize("options", [{}, {"graceful": False}], ids=str)
def test_close_forwards_its_options_and_closes_the_engine_once(engine, form, options):
    coordinator = form(Coordinator(engine))
    coordinator.close(timeout=timedelta(seconds=2.5), **options)
    coordinator.close()
    engine.close.assert_called_once_with(graceful=not options, timeout=2.5)


@both_forms
def test_timed_out_close_stops_reads_and_can_be_retried(engine, form):
    coordinator = Coordinator(engine)
    coordinator.dispatch(b"a")
    engine.close.side_effect = [Timeout("the disk hangs"), None]
    with pytest.raises(Timeout):
        form(coordinator).close()
    assert coordinator.try_lease_read() is None
    form(coordinator).close()
    assert engine.close.call_count == 2


def test_an_awaited_close_does_not_block_the_event_loop(engine):
    threads = []
    engine.close.side_effect = lambda **_: threads.append(threading.current_thread())
    asyncio.run(Coordinator(engine).aio.close())
    assert [thread is threading.current_thread() for thread in threads] == [False]


@both_forms
def test_closed_coordinator_never_calls_the_engine(engine, form):
    coordinator = Coordinator(engine, close_engine=False)
    coordinator.dispatch(b"a")
    form(coordinator).close()
    for call in (
        form(coordinator).lease_read,
        form(coordinator).linearizable_read,
        lambda: form(coordinator).dispatch(b"b"),
        lambda: form(coordinator).read(len),
        lambda: coordinator.on_leadership_change(print),
        coordinator.__enter__,
        lambda: asyncio.run(coordinator.__aenter__()),
    ):
        with pytest.raises(Closed):
            call()
    assert (coordinator.try_lease_read(), coordinator.try_local_read(), coordinator.lease_remaining_ns) == (
        None,
        None,
        0,
    )
    assert (len(engine.log), engine.quorum_reads, engine.closed_with) == (2, 0, [])
