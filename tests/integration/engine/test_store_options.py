"""The options that `Coordinator.kv` passes to the native engine and to wrapper engines."""

import asyncio
import contextlib
import os
from dataclasses import replace
from unittest import mock

import pytest
from tests.harness.forms import Awaited, blocking, both_forms
from tests.harness.local_cluster import LocalCluster
from tests.harness.other_engine import OtherEngine
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import HANG_S
from tests.integration.engine.situations import without_a_leader

from tenure import KeyValue
from tenure._api import commands
from tenure._api.backend import backend_of
from tenure._process.background import background
from tenure.coordinator import Coordinator
from tenure.engine._directory.cluster_name import cluster_uuid
from tenure.engine.protocol import Notice, State
from tenure.errors import Closed, InvalidArgument, NotLeader, OutcomeUnknown, Timeout

HOUR_S = 3600.0
NEARLY_AN_HOUR_S = pytest.approx(HOUR_S - HANG_S, abs=HANG_S)


class PlainEngine:
    """Wraps a member without offering its lease, its state machine or `aio`, and records the calls."""

    def __init__(self, inner):
        self.state, self.status = inner.state, inner.status
        self.propose = mock.Mock(wraps=inner.propose)
        self.linearizable_read = mock.Mock(wraps=inner.linearizable_read)


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(2, config=NO_ELECTIONS) as members:
        yield members


@pytest.fixture
def follower(cluster):
    cluster.stores[1]["n"] = b"1"
    return cluster.engines[2]


def spy(form, engine, method):
    target = engine if form is blocking else engine.aio
    return mock.patch.object(target, method, wraps=getattr(target, method))


def owner_of_lock(form, kv, **options):
    """Make a query: a read that only the leader can answer."""
    return kv.lock("job").owner(**options) if form is blocking else asyncio.run(kv.aio.lock("job").owner(**options))


@both_forms
def test_write_forwards_once_flag_and_timeout_to_the_engine(follower, form):
    with spy(form, follower, "propose") as propose:
        assert form(Coordinator(follower).kv).increment("n", timeout=HOUR_S) == 2
    propose.assert_called_once_with(mock.ANY, timeout=NEARLY_AN_HOUR_S, once=True)


@both_forms
def test_follower_read_passes_the_timeout_to_linearizable_read(follower, form):
    kv = Coordinator(OtherEngine(follower)).kv  # tenure's own engine is asked from compiled code
    with spy(form, follower, "linearizable_read") as read:
        assert form(kv).get("n", timeout=HOUR_S) == b"1"
    read.assert_called_once_with(timeout=NEARLY_AN_HOUR_S)


@both_forms
def test_fence_under_a_lease_skips_the_quorum_read(cluster, form):
    cluster.stores[1]["n"] = b"leased"
    backend = backend_of(cluster.stores[1].coordinator)
    with spy(form, cluster.engines[1], "linearizable_read") as read:
        view = backend.fence(None) if form is blocking else asyncio.run(backend.fence_async(None))
    assert (view.get(b"n", False), read.call_count) == (b"leased", 0)


@both_forms
def test_a_query_may_be_resent_and_never_has_an_unknown_outcome(cluster, follower, form):
    kv = Coordinator(follower).kv
    with cluster.stores[1].lock("job", ttl=HANG_S) as lock, spy(form, follower, "propose") as propose:
        assert owner_of_lock(form, kv, timeout=HOUR_S).token == lock.token
        propose.assert_called_once_with(mock.ANY, timeout=NEARLY_AN_HOUR_S, repeatable=True)
        propose.side_effect = OutcomeUnknown("the leader has stopped")
        with pytest.raises(Timeout):
            owner_of_lock(form, kv)


@both_forms
def test_without_forwarding_a_follower_serves_reads_but_no_writes_or_queries(follower, form):
    kv = Coordinator(follower, forward=False).kv
    with pytest.raises(NotLeader):
        form(kv).increment("n")
    with pytest.raises(NotLeader):
        owner_of_lock(form, kv)
    assert form(kv).get("n") == b"1"


@both_forms
@pytest.mark.parametrize("id", [1, 2])
def test_store_stops_using_the_engine_after_coordinator_closes(cluster, form, id):
    with Coordinator(cluster.engines[id], close_engine=False) as coordinator:
        kv = coordinator.kv
    assert coordinator.kv is kv
    for call in (lambda: form(kv).get("n"), lambda: form(kv).increment("n"), lambda: owner_of_lock(form, kv)):
        with pytest.raises(Closed):
            call()


@both_forms
@pytest.mark.timeout(2 * HANG_S)
def test_write_without_a_leader_honours_the_per_call_timeout(form):
    config = replace(NO_ELECTIONS, call_timeout_s=HOUR_S)
    with LocalCluster(2, config=config) as leaderless:
        without_a_leader(leaderless)
        with pytest.raises(Timeout):
            form(leaderless.stores[2]).set("n", b"1", timeout=0.05)


def test_transactions_pass_their_timeout_to_the_engine(follower):
    coordinator = Coordinator(follower)
    with spy(blocking, follower, "propose") as propose:
        with coordinator.transaction(timeout=HOUR_S) as transaction:
            transaction["n"] += b"2"
        assert coordinator.run(lambda transaction: transaction.pop("n"), timeout=HOUR_S) == b"12"
    assert [call.kwargs["timeout"] for call in propose.mock_calls] == [NEARLY_AN_HOUR_S] * 2


def test_close_forwards_its_options_to_the_engine():
    with LocalCluster(1) as alone, spy(blocking, alone.engines[1], "close") as close:
        alone.stores[1].close(graceful=False, timeout=HOUR_S)
        close.assert_called_once_with(graceful=False, timeout=HOUR_S)


def test_async_with_awaits_engine_close():
    async def use(store):
        async with store:
            await store.aio.set("n", b"1")

    with LocalCluster(1) as alone, spy(Awaited, alone.engines[1], "close") as close:
        asyncio.run(use(alone.stores[1]))
        close.assert_awaited_once_with()
        assert alone.engines[1].state is State.CLOSED


def test_state_machine_can_be_passed_explicitly_for_a_wrapper_engine(follower):
    engine, machine = PlainEngine(follower), follower.state_machine
    for kv in (Coordinator(engine, machine=machine).kv, KeyValue(Coordinator(engine), machine)):
        assert (kv["n"], owner_of_lock(blocking, kv)) == (b"1", None)
        engine.propose.assert_called_with(mock.ANY, timeout=None)
        with pytest.raises(InvalidArgument, match="asyncio"):
            _ = kv.aio


def test_background_tasks_can_use_an_engine_without_aio(follower):
    """Locks, limits, settings and watches use these backend methods."""
    engine = PlainEngine(follower)
    backend = backend_of(Coordinator(engine, machine=follower.state_machine))

    async def work():
        written = commands.outcome(await backend.send_async(commands.increment("n", 1), HOUR_S))
        queried = await backend.query_async([b"GET", b"n"], HOUR_S)
        view = await backend.fence_async(commands.deadline_after(HOUR_S))
        return written, queried, view.get(b"n", False)

    assert background().run(work, HANG_S) == (2, b"2", b"2")
    assert [call.kwargs for call in engine.propose.mock_calls] == [
        {"timeout": HOUR_S, "once": True},
        {"timeout": HOUR_S},
    ]
    engine.linearizable_read.assert_called_once_with(timeout=NEARLY_AN_HOUR_S)


@pytest.mark.parametrize("state", [State.FOLLOWER, State.FAILED, State.CLOSED])
def test_failed_member_cannot_be_watched_but_does_not_count_as_closed(follower, state):
    backend = backend_of(Coordinator(engine := PlainEngine(follower), machine=follower.state_machine))
    engine.state = state
    assert backend.is_closed() == (state is State.CLOSED)
    with contextlib.nullcontext() if state is State.FOLLOWER else pytest.raises(Closed):
        assert backend.watched_view().version > 0


def test_closing_a_coordinator_closes_its_backend(follower):
    with Coordinator(follower, close_engine=False) as coordinator:
        backend = backend_of(coordinator)
    assert backend.is_closed()
    with pytest.raises(Closed):
        backend.watched_view()


def test_monitor_reports_engine_notices_and_diagnosis(follower):
    engine = PlainEngine(follower)
    engine.status = lambda: replace(follower.status(), notices=(Notice("removed", (2,), "it has left the group"),))
    monitor = backend_of(Coordinator(engine, machine=follower.state_machine)).monitor
    assert (monitor.notices(), monitor.diagnosis()) == ({"removed": "it has left the group"}, "")


def test_data_scope_is_shared_within_a_group_but_not_between_standalone_members(cluster, follower):
    """Cached functions with the same name conflict only within one data scope."""
    with LocalCluster(1) as first, LocalCluster(1) as second:
        engines = (cluster.engines[1], follower, first.engines[1], second.engines[1], PlainEngine(follower))
        scopes = [backend_of(Coordinator(engine)).data_scope for engine in engines]
    name = str(cluster_uuid(follower.cluster))
    assert scopes == [(name,), (name,), *((name, os.path.realpath(lone.directory)) for lone in engines[2:4]), ()]
