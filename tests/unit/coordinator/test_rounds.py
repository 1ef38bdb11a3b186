"""Concurrent reads over another engine share its quorum reads, and the coordinator counts hits and misses."""

import asyncio
import contextlib
import itertools
import queue
import random
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

import pytest
from tests.harness.waiting import HANG_S, wait_until

from tenure.coordinator import Coordinator, ShardedCoordinator, _rounds
from tenure.errors import Closed, NotLeader, Timeout
from tenure.sim.history import Operation
from tenure.sim.linearizability import Verdict, check

from .single_process import DurationEngine, LeaseKeepingEngine, SingleProcessEngine

CALLERS = 20


class Gated:
    """Makes each quorum read wait until the test resolves a future. Its result is from before the wait."""

    def __init__(self, engine, *, has_aio=False):
        self.engine, self.rounds, self.timeouts = engine, queue.Queue(), []
        self._read = engine.linearizable_read
        engine.linearizable_read = self.read
        if has_aio:
            engine.aio = self

    def _begin(self, timeout):
        self.timeouts.append(timeout)
        index, gate = self._read(), Future()
        self.rounds.put(gate)
        return index, gate

    def read(self, *, timeout=None):
        index, gate = self._begin(timeout)
        gate.result(HANG_S)
        return index

    async def linearizable_read(self, *, timeout=None):  # noqa: ASYNC109
        index, gate = self._begin(timeout)
        await asyncio.wrap_future(gate)
        return index

    def next(self):
        return self.rounds.get(timeout=HANG_S)


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(_rounds, "STALL_S", HANG_S)


@pytest.fixture
def pool():
    with ThreadPoolExecutor(CALLERS + 2) as made:
        yield made


def await_waiters(coordinator, count):
    other = coordinator._other
    wait_until(lambda: sum(len(one._notifier._wakers) for one in {other._rounds, other._lease_rounds}) == count)


def start_waiters(pool, coordinator, call, timeout=None):
    """Start calls that arrive during a round. Every other one is made from an event loop."""
    blocking, awaited = getattr(coordinator, call), getattr(coordinator.aio, call)
    calls = itertools.cycle([lambda: blocking(timeout), lambda: asyncio.run(awaited(timeout))])
    waiters = [pool.submit(next(calls)) for _ in range(CALLERS)]
    await_waiters(coordinator, CALLERS)
    return waiters


@pytest.mark.parametrize("has_aio", [False, True])
@pytest.mark.parametrize(
    ("engine", "call"), [(SingleProcessEngine, "lease_read"), (DurationEngine, "linearizable_read")]
)
def test_callers_that_arrive_during_a_round_share_the_next(pool, engine, call, has_aio):
    gated = Gated(engine(), has_aio=has_aio)
    coordinator = Coordinator(gated.engine)
    first, gate = pool.submit(getattr(coordinator, call)), gated.next()
    gated.engine.propose(b"during the first round")
    waiters = start_waiters(pool, coordinator, call)
    gate.set_result(None)
    gated.next().set_result(None)
    assert (first.result(), {waiter.result() for waiter in waiters}) == (0, {1})
    assert gated.engine.quorum_reads == 2
    assert coordinator.read_counts() == coordinator.aio.read_counts() == (0, CALLERS + 1)


def test_waiters_use_the_lease_that_the_first_round_starts(pool):
    gated = Gated(DurationEngine())
    coordinator = Coordinator(gated.engine)
    _, gate = pool.submit(coordinator.lease_read), gated.next()
    gated.engine.propose(b"during the first round")
    waiters = start_waiters(pool, coordinator, "lease_read")
    gate.set_result(None)
    assert {waiter.result() for waiter in waiters} == {1}
    assert (coordinator.lease_read(), gated.engine.quorum_reads) == (1, 1)
    assert coordinator.read_counts() == (1, CALLERS + 1)


def test_linearizable_reads_use_no_lease_that_begins_while_they_wait(pool):
    gated = Gated(DurationEngine())
    coordinator = Coordinator(gated.engine)
    _, gate = pool.submit(coordinator.lease_read), gated.next()
    waiters = start_waiters(pool, coordinator, "linearizable_read")
    gate.set_result(None)
    second_gate = gated.next()
    wait_until(lambda: coordinator.try_lease_read() is not None)
    coordinator._other._rounds._announce_change()  # so that every waiter looks again, now that there is a lease
    await_waiters(coordinator, CALLERS - 1)
    assert not any(waiter.done() for waiter in waiters)
    second_gate.set_result(None)
    assert {waiter.result() for waiter in waiters} == {0}


def test_linearizable_read_shares_no_round_of_the_engines_lease_read(pool):
    """That round may be answered by a lease. Here it never ends, so a caller that waited for it would not ask."""
    gated = Gated(LeaseKeepingEngine())
    coordinator = Coordinator(gated.engine)
    gated.engine.lose_leadership()
    leased, gate = pool.submit(coordinator.lease_read), gated.next()
    strict = pool.submit(coordinator.linearizable_read)
    wait_until(lambda: not gated.rounds.empty() or coordinator._other._rounds._notifier._wakers)
    has_own_round = not gated.rounds.empty()
    gate.set_result(None)
    gated.next().set_result(None)
    assert (has_own_round, leased.result(), strict.result()) == (True, 0, 0)


def test_an_engine_that_keeps_its_own_lease_is_shared_and_counted_too(pool):
    gated = Gated(LeaseKeepingEngine())
    coordinator = Coordinator(gated.engine)
    coordinator.lease_read()
    gated.engine.lose_leadership()
    calls, gate = [pool.submit(coordinator.lease_read) for _ in range(CALLERS)], gated.next()
    await_waiters(coordinator, CALLERS - 1)
    gated.engine.linearizable_read = gated._read
    gate.set_result(None)
    assert {call.result() for call in calls} == {0}
    assert gated.engine.quorum_reads <= 2
    assert coordinator.read_counts() == (1, CALLERS)


@pytest.mark.parametrize("ending", [Timeout("the runner's own"), ValueError("from a signal handler")], ids=repr)
def test_waiters_do_not_fail_with_the_caller_that_runs_their_round(pool, ending):
    gated = Gated(SingleProcessEngine())
    coordinator = Coordinator(gated.engine)
    _, gate = pool.submit(coordinator.lease_read), gated.next()
    waiters = start_waiters(pool, coordinator, "lease_read", 4 * HANG_S)
    gate.set_result(None)
    gated.next().set_exception(ending)
    gated.next().set_result(None)
    assert sorted(waiter.exception() is None for waiter in waiters) == [False] + [True] * (CALLERS - 1)


@pytest.mark.parametrize("error", [NotLeader("not here", leader=2), Timeout("no quorum")], ids=repr)
def test_the_engines_refusal_or_default_timeout_ends_all_who_shared_the_round(pool, error):
    gated = Gated(SingleProcessEngine())
    coordinator = Coordinator(gated.engine)
    _, gate = pool.submit(coordinator.lease_read), gated.next()
    waiters = start_waiters(pool, coordinator, "lease_read")
    gate.set_exception(Timeout("before their calls"))
    gated.next().set_exception(error)
    assert {(type(waiter.exception()), str(waiter.exception())) for waiter in waiters} == {(type(error), str(error))}
    assert gated.engine.quorum_reads == 2


def test_a_cancelled_runner_leaves_the_round_to_another_task():
    gated = Gated(SingleProcessEngine(), has_aio=True)
    coordinator = Coordinator(gated.engine)

    async def main():
        runner, *others = [asyncio.create_task(coordinator.aio.lease_read()) for _ in range(3)]
        await asyncio.to_thread(gated.next)
        runner.cancel()
        (await asyncio.to_thread(gated.next)).set_result(None)
        return await asyncio.gather(*others)

    assert asyncio.run(main()) == [0, 0]


@pytest.mark.system
def test_a_client_that_keeps_cancelling_and_retrying_does_not_starve_a_waiter():
    class Slow:
        async def linearizable_read(self, *, timeout=None):  # noqa: ASYNC109
            for _ in range(20):
                await asyncio.sleep(0)
            return 1

    engine = SingleProcessEngine()
    engine.aio = Slow()
    coordinator = Coordinator(engine)

    async def main():
        patient = asyncio.create_task(coordinator.aio.lease_read())
        for _ in range(100):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(0):
                    await coordinator.aio.lease_read()
        assert patient.result() == 1

    asyncio.run(main())


def test_waiters_stop_taking_turns_once_an_engines_own_errors_have_delayed_them(pool, monkeypatch):
    gated = Gated(SingleProcessEngine())
    coordinator = Coordinator(gated.engine)
    _, gate = pool.submit(coordinator.lease_read), gated.next()
    waiters = [pool.submit(coordinator.lease_read) for _ in range(3)]
    await_waiters(coordinator, 3)
    clock = [_rounds.now_s() + HANG_S * 0.6]
    monkeypatch.setattr(_rounds, "now_s", lambda: clock[0])
    gate.set_exception(ConnectionError())
    gate = gated.next()
    clock[0] += HANG_S * 0.6  # the waiters' calls have stalled, but no round has
    gate.set_exception(ConnectionError())
    for gate in [gated.next(), gated.next()]:
        gate.set_exception(ConnectionError())
    assert {type(waiter.exception()) for waiter in waiters} == {ConnectionError}


def test_an_engines_error_may_have_a_constructor_of_its_own(pool):
    class DeposedError(NotLeader):
        def __init__(self, leader, term):
            super().__init__(f"deposed in term {term}", leader=leader)
            self.term = term

    gated = Gated(SingleProcessEngine())
    coordinator = Coordinator(gated.engine)
    first, gate = pool.submit(coordinator.lease_read), gated.next()
    waiters = start_waiters(pool, coordinator, "lease_read")
    gate.set_exception(DeposedError(2, 7))
    assert isinstance(first.exception(), DeposedError)
    gated.next().set_exception(DeposedError(2, 7))
    errors = [waiter.exception() for waiter in waiters]
    assert {(str(error), error.leader, error.term) for error in errors} == {("deposed in term 7", 2, 7)}


@pytest.mark.parametrize("timeout", [None, 0.2])
def test_a_round_that_hangs_does_not_hold_later_callers(pool, monkeypatch, timeout):
    gated = Gated(SingleProcessEngine())
    coordinator = Coordinator(gated.engine)
    _, hanging = pool.submit(coordinator.lease_read), gated.next()
    gated.engine.linearizable_read = gated._read
    if timeout is None:
        monkeypatch.setattr(_rounds, "STALL_S", 0.05)
    else:  # the clock moves only when it is read, so that a slow machine cannot use up the timeout
        monkeypatch.setattr(_rounds, "now_s", itertools.count(_rounds.now_s(), 0.01).__next__)
    assert coordinator.lease_read(timeout) == 0
    hanging.set_result(None)


def test_a_waiter_times_out_at_its_own_deadline():
    rounds = _rounds.SharedRounds()
    rounds._runners[None] = runner = _rounds.Caller(0, None, 0.0, in_loop=False)
    runner.asked_at += HANG_S  # never stalls
    with pytest.raises(Timeout, match="no quorum"):
        rounds.read(pytest.fail, 0.01, lambda: None)


def test_a_blocking_call_does_not_wait_for_a_round_of_the_event_loop_that_it_blocks(monkeypatch):
    gated = Gated(SingleProcessEngine(), has_aio=True)
    coordinator = Coordinator(gated.engine)
    gated.engine.linearizable_read = gated._read

    async def main():
        task = asyncio.create_task(coordinator.aio.lease_read())
        gate = await asyncio.to_thread(gated.next)
        monkeypatch.setattr(_rounds.Notifier, "wait_for", lambda *_: pytest.fail("the call waited"))
        assert coordinator.lease_read() == 0
        gate.set_result(None)
        await task

    asyncio.run(main())


def test_closing_ends_the_wait(pool):
    gated = Gated(SingleProcessEngine())
    coordinator = Coordinator(gated.engine)
    _, gate = pool.submit(coordinator.lease_read), gated.next()
    waiters = start_waiters(pool, coordinator, "lease_read")
    coordinator.close()
    assert {type(waiter.exception()) for waiter in waiters} == {Closed}
    gate.set_result(None)


def test_a_sharded_coordinator_sums_its_groups_counts():
    sharded = ShardedCoordinator([Coordinator(DurationEngine()), Coordinator(SingleProcessEngine())])
    for _ in range(3):
        sharded.lease_read()
    assert sharded.read_counts() == sharded.aio.read_counts() == (2, 4)
    assert (sharded.read_counts().hits, sharded.read_counts().misses) == (2, 4)


class Follower(SingleProcessEngine):
    """An engine whose local state advances only through quorum reads, whose answers take a while to arrive."""

    applied = 0

    def __init__(self):
        super().__init__()
        self.lock = threading.Lock()

    def linearizable_read(self, *, timeout=None):
        index = super().linearizable_read()
        time.sleep(random.uniform(0, 0.002))
        with self.lock:
            self.applied = max(self.applied, index)
        return index


def history_of_a_follower(pool):
    engine, history = Follower(), []
    coordinator = Coordinator(engine)

    def record(client, op, value, out, began):
        history.append(Operation(client, op, "n", value, out, began, time.monotonic_ns()))

    def read(client):
        for _ in range(30):
            began = time.monotonic_ns()
            coordinator.lease_read() if client % 2 else asyncio.run(coordinator.aio.lease_read())
            record(client, "get", None, str(engine.applied) if engine.applied else None, began)
            time.sleep(random.uniform(0, 0.002))

    readers = [pool.submit(read, client) for client in range(8)]
    while not all(reader.done() for reader in readers):
        began = time.monotonic_ns()
        record("writer", "incr", 1, engine.propose(b"+").index, began)
        time.sleep(0.0003)
    for reader in readers:
        reader.result()
    return history, engine.quorum_reads


@pytest.mark.system
def test_reads_that_share_rounds_are_linearizable(pool):
    history, rounds = history_of_a_follower(pool)
    assert check(history).verdict is Verdict.LINEARIZABLE
    assert rounds < sum(operation.op == "get" for operation in history)


@pytest.mark.system
def test_the_check_fails_if_a_caller_may_use_a_round_that_began_before_its_call(pool, monkeypatch):
    publish = _rounds.SharedRounds._publish
    monkeypatch.setattr(
        _rounds.SharedRounds, "_publish", lambda self, sequence, index: publish(self, next(self._sequences), index)
    )
    wait_until(lambda: check(history_of_a_follower(pool)[0]).violation is not None, "a stale read")


@pytest.mark.parametrize("is_async", [False, True])
def test_caller_waits_for_a_round_only_if_its_own_still_fits_afterwards(pool, monkeypatch, is_async):
    def read(timeout):
        return asyncio.run(coordinator.aio.lease_read(timeout)) if is_async else coordinator.lease_read(timeout)

    clock = [0.0]
    monkeypatch.setattr(_rounds, "now_s", lambda: clock[0])
    gated = Gated(SingleProcessEngine(), has_aio=is_async)
    coordinator = Coordinator(gated.engine)
    slow, gate = pool.submit(read, None), gated.next()
    clock[0] += 10 * HANG_S
    gate.set_result(None)
    slow.result()

    first, gate = pool.submit(read, None), gated.next()
    hurried, own_gate = pool.submit(read, 20 * HANG_S), gated.next()
    assert gated.timeouts[-1] == 20 * HANG_S
    patient = pool.submit(read, 40 * HANG_S)
    await_waiters(coordinator, 1)
    gate.set_result(None)
    own_gate.set_result(None)
    gated.next().set_result(None)
    assert [call.result() for call in (first, hurried, patient)] == [0, 0, 0]
