"""Options, timeouts and errors of engine calls, in both the blocking and the asyncio API."""

import asyncio
import contextlib
import math
import time
import weakref
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace
from unittest import mock

import pytest
from tests.harness.forms import both_forms
from tests.harness.local_cluster import LocalCluster
from tests.harness.message_tap import MessageTap
from tests.harness.network import Network
from tests.harness.timing import NO_ELECTIONS
from tests.harness.waiting import HANG_S, collect_garbage, wait_until

from tenure._api import commands
from tenure.coordinator import Coordinator
from tenure.engine import State
from tenure.engine.protocol import healthy
from tenure.errors import Closed, InvalidArgument, MemberFailed, NotLeader, OutcomeUnknown, Timeout

from .dictionary import Dictionary
from .situations import ONLY_HAND_OVERS, without_a_leader

SHORT_S = 0.05
# A call that ignores its own timeout hangs with these settings.
ENDLESS = replace(NO_ELECTIONS, call_timeout_s=3600.0, shutdown_timeout_s=3600.0)

pytestmark = pytest.mark.timeout(2 * HANG_S)

NEEDING_A_LEADER = {
    "propose": (b"a=1",),
    "linearizable_read": (),
    "lease_read": (),
    "verify_leader": (),
    "wait_for_leader": (),
}


@pytest.fixture
def pool():
    """A thread pool. List it before `clusters`, so that the members stop first."""
    with ThreadPoolExecutor() as threads:
        yield threads


@pytest.fixture
def network():
    with Network() as proxies:
        yield proxies


@pytest.fixture(scope="module")
def pair():
    """Member 1 leads, and member 2 follows."""
    with LocalCluster(2, machine=Dictionary, config=NO_ELECTIONS) as cluster:
        wait_until(lambda: all(map(healthy, cluster.engines.values())), "the members have made their own first reads")
        yield cluster


@both_forms
@pytest.mark.parametrize("buffer", [bytes, bytearray, memoryview])
def test_propose_accepts_any_non_empty_buffer(pair, form, buffer):
    engine = pair.engines[2]
    form(engine).propose(buffer(b"a=1"))
    result = form(engine).propose(buffer(b"a=2"))
    assert (result.index, result.term, result.value) == (pair.machines[2].indexes[-1], engine.status().term, b"1")
    with pytest.raises(InvalidArgument, match="data"):
        form(engine).propose(buffer(b""))


@both_forms
@pytest.mark.parametrize("timeout", [None, HANG_S, math.inf])
def test_reads_return_applied_index_and_skip_quorum_only_under_a_lease(pair, form, timeout):
    for id, engine in pair.engines.items():
        for call in ("lease_read", "linearizable_read"):
            written, before = pair.engines[1].propose(b"a=1").index, engine.status().counters["reads"]
            assert written <= getattr(form(engine), call)(timeout=timeout) <= engine.applied_index
            assert (engine.status().counters["reads"] == before) == ((id, call) == (1, "lease_read"))


@both_forms
@pytest.mark.parametrize(("id", "counted"), [(1, (1, 0)), (2, (0, 1))], ids=["hit", "miss"])
def test_a_lease_read_is_counted_once(pair, form, id, counted):
    read_counts = pair.engines[id]._core.fence.read_counts
    before = read_counts()
    form(pair.engines[id]).lease_read()
    hits, misses = read_counts()
    assert (hits - before[0], misses - before[1]) == counted


@both_forms
def test_not_leader_error_identifies_the_leader(pair, form):
    follower = form(pair.engines[2])
    for call in (follower.transfer_leadership, follower.verify_leader, lambda: follower.propose(b"a", forward=False)):
        with pytest.raises(NotLeader) as refusal:
            call()
        assert (refusal.value.leader, refusal.value.address) == (1, pair.addresses[1])


@both_forms
def test_transfer_target_must_be_another_member(pair, form):
    for target in (0, 1, 99, "2"):
        with pytest.raises(InvalidArgument):
            form(pair.engines[1]).transfer_leadership(target)


@both_forms
def test_a_transfer_returns_the_new_leader(three, form):
    for target in (3, 2, 3, 1, None):
        former = three.leading_engine()
        successor = form(former).transfer_leadership(target, timeout=math.inf)
        assert former.member_id != successor == three.leader_id()
        assert target in (None, successor)
        with pytest.raises(NotLeader) as refusal:
            form(former).transfer_leadership()
        assert refusal.value.leader == successor


@both_forms
def test_a_transfer_times_out_if_the_target_does_not_take_over(network, clusters, form):
    cluster = clusters(2, config=ENDLESS, network=network)
    MessageTap(network.directions[1, 2]).holds.add("MsgTimeoutNow")
    began = time.monotonic()
    with pytest.raises(Timeout):
        form(cluster.engines[1]).transfer_leadership(2, timeout=4 * SHORT_S)
    assert time.monotonic() - began >= 4 * SHORT_S


@both_forms
@pytest.mark.parametrize(("default_s", "timeout"), [(3600.0, SHORT_S), (SHORT_S, None)], ids=["given", "default"])
def test_calls_without_a_leader_wait_until_their_timeout(clusters, form, default_s, timeout):
    engine = without_a_leader(clusters(2, config=replace(ENDLESS, call_timeout_s=default_s)))
    for call, arguments in NEEDING_A_LEADER.items():
        began = time.monotonic()
        with pytest.raises(Timeout):
            getattr(form(engine), call)(*arguments, timeout=timeout)
        assert time.monotonic() - began >= SHORT_S, call


@both_forms
@pytest.mark.parametrize(("default_s", "timeout"), [(3600.0, SHORT_S), (SHORT_S, None)], ids=["given", "default"])
def test_reads_without_a_quorum_wait_until_their_timeout(clusters, form, default_s, timeout):
    cluster = clusters(2, config=replace(ENDLESS, call_timeout_s=default_s))
    cluster.kill(2)
    leader = form(cluster.engines[1])
    for read in (leader.linearizable_read, leader.verify_leader):
        began = time.monotonic()
        with pytest.raises(Timeout, match="quorum"):
            read(timeout=timeout)
        assert time.monotonic() - began >= SHORT_S


@both_forms
@pytest.mark.parametrize("end", ["election", "close"])
def test_calls_with_an_infinite_timeout_wait_until_an_election_or_close(pool, clusters, form, end):
    cluster = clusters(2, config=replace(ENDLESS, call_timeout_s=SHORT_S, promise_s=0.3))
    engine = without_a_leader(cluster)
    calls = {
        call: pool.submit(getattr(form(engine), call), *arguments, timeout=math.inf)
        for call, arguments in NEEDING_A_LEADER.items()
    }
    assert not wait(calls.values(), 2 * SHORT_S).done
    if end == "close":
        cluster.kill(2)
        assert {type(call.exception(HANG_S)) for call in calls.values()} == {Closed}
    else:
        cluster.start(1)
        cluster.elect(1)
        assert isinstance(calls.pop("verify_leader").exception(HANG_S), NotLeader)
        assert calls.pop("wait_for_leader").result(HANG_S) == 1
        assert all(call.result(HANG_S) for call in calls.values())


@both_forms
def test_failed_member_raises_member_failed_with_the_cause(one, form):
    engine = one.engines[1]
    with pytest.raises((OutcomeUnknown, MemberFailed)):
        engine.propose(b"!")
    wait_until(lambda: engine.state is State.FAILED)
    assert (engine.status().state, engine.status().failure) == (State.FAILED, "state_machine")
    for call in (form(engine).lease_read, form(engine).verify_leader, engine.take_snapshot):
        with pytest.raises(MemberFailed) as failure:
            call()
        assert failure.value.cause == "state_machine"


@both_forms
@pytest.mark.parametrize(
    ("options", "count"),
    [({}, 1), ({"repeatable": True}, 2), ({"once": True}, 1), ({"once": True, "repeatable": True}, 1)],
    ids=str,
)
def test_once_and_repeatable_flags_control_retry_after_a_lost_reply(pool, network, form, options, count):
    """A plain increment is not really repeatable, so the counter shows how often it was executed."""
    with LocalCluster(3, network=network) as cluster:
        cluster.stores[2]["n"] = b"0"
        network.cut((1, 2))
        writing = pool.submit(form(cluster.engines[2]).propose, commands.increment("n", 1), **options)
        wait_until(lambda: cluster.stores[1]["n"] == b"1")
        network.drop((1, 2))
        network.heal()
        if options:
            assert commands.outcome(writing.result(HANG_S).value) == count
        else:
            assert isinstance(writing.exception(HANG_S), OutcomeUnknown)
        assert int(cluster.stores[1]["n"]) == count


@both_forms
@pytest.mark.parametrize("wrap", [lambda engine: engine, Coordinator], ids=["engine", "coordinator"])
@pytest.mark.parametrize("options", [{"graceful": False}, {"timeout": SHORT_S}], ids=str)
def test_forced_close_does_not_wait_for_a_stuck_write(pool, network, clusters, form, wrap, options):
    leader = clusters(2, config=ENDLESS, network=network).engines[1]
    written = leader.propose(b"a=1").index
    network.cut((2, 1))
    writing = pool.submit(leader.propose, b"a=2")
    wait_until(lambda: leader.status().last_index > written)
    with contextlib.suppress(Timeout):  # a slow disk can outlast the wait that follows a forced stop
        form(wrap(leader)).close(**options)
    assert isinstance(writing.exception(HANG_S), OutcomeUnknown)
    assert leader.state is State.CLOSED


def test_read_is_not_retried_if_the_first_attempt_used_up_the_timeout(pair):
    engine = pair.engines[2]
    written = engine.propose(b"a=1").index
    with mock.patch.object(engine, "_core", wraps=engine._core) as core:
        core.read.return_value = -1  # a failure is reported as negative elapsed nanoseconds
        assert engine.linearizable_read() == written
        core.read.return_value = -round(pair.config.call_timeout_s * 1e9)
        with pytest.raises(Timeout, match="quorum"):
            engine.linearizable_read()


async def leave_block(engine):
    async with engine.aio as entered:
        assert entered is engine.aio


@pytest.mark.parametrize(
    "close",
    [lambda engine: engine.close(), lambda engine: asyncio.run(leave_block(engine))],
    ids=["blocking", "awaited"],
)
def test_close_transfers_leadership_by_default(clusters, close):
    cluster = clusters(3, config=ONLY_HAND_OVERS)
    cluster.engines[1].propose(b"a=1")
    close(cluster.engines[1])
    assert cluster.leader_id() != 1


def test_lease_read_raises_closed_after_engine_is_freed(clusters):
    cluster = clusters(1)
    lease_read, engine = cluster.engines[1].lease_read, weakref.ref(cluster.engines[1])
    cluster.stop(1)
    wait_until(lambda: collect_garbage() or engine() is None, "the engine is freed")
    with pytest.raises(Closed):
        lease_read()
