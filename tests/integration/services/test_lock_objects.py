"""Locks: local expiry, shared lock objects and abandoned waits."""

import asyncio
import contextlib
import contextvars
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.processes import Process
from tests.harness.speed import took_less
from tests.harness.store_calls import RENEWED_TTL_S
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._process import clock
from tenure._remote.connection import Connection
from tenure._services.locks import acquisitions
from tenure._store.locks import ACQUIRE, RELEASE, WAIT_FOREVER_MS, decode, encode
from tenure.engine._network.addresses import parse_dial_address
from tenure.errors import Closed, InvalidArgument, LockLost, OutcomeUnknown, Timeout

TTL_S = 3600  # long, so that a leaked lock makes the next client time out


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3, redis=True) as running:
        yield running


def follower(cluster):
    """Return a follower's Redis address."""
    return cluster.followers[0].engine.redis_address


@pytest.fixture(params=["connected", "follower"])
def store(request, cluster):
    """A remote client or a follower's store."""
    if request.param == "follower":
        yield cluster.followers[0]
    else:
        with tenure.connect(follower(cluster), timeout=HANG_S) as connected:
            yield connected


def waiting(cluster):
    """Count the lock waiters on the leader."""
    return cluster.leader.engine._core.gauges()["waiting"]


# ------------------------------------------------------------------------------------------------------------- clocks


@pytest.fixture
def ahead(monkeypatch):
    """The simulated suspend time, in seconds."""
    suspended = [0.0]
    monkeypatch.setattr(acquisitions, "now_s", lambda: clock.now_s() + suspended[0])
    return suspended


def test_holder_treats_a_lock_as_lost_before_its_ttl_to_allow_for_clock_drift(store, ahead):
    with pytest.raises(LockLost), store.lock("nightly", ttl=TTL_S) as lock:  # noqa: PT012
        ahead[0] = TTL_S * 0.76
        assert not lock.lost.is_set()
        ahead[0] = TTL_S * 0.78
        assert lock.lost.is_set()
        ahead[0] = 0.0
        assert lock.lost.is_set()  # `lost` stays set: the holder may already have acted on it


def test_lock_loss_is_signalled_promptly_after_a_suspend(store, ahead):
    with pytest.raises(LockLost), ThreadPoolExecutor(1) as pool, store.lock("nightly", ttl=TTL_S) as lock:  # noqa: PT012
        assert not lock.lost.wait(0.1)
        told = pool.submit(lock.lost.wait, TTL_S / 2)
        ahead[0] = TTL_S
        assert told.result(HANG_S)  # long before the next renewal

    async def use():
        async with store.aio.lock("nightly", ttl=TTL_S) as lock:
            told = asyncio.create_task(lock.lost.wait())
            await asyncio.sleep(0.1)
            assert not told.done()
            ahead[0] += TTL_S
            async with asyncio.timeout(HANG_S):
                await told

    with pytest.raises(LockLost):
        asyncio.run(use())


def test_renewal_keeps_a_lock_beyond_its_ttl(store):
    with store.lock("nightly", ttl=RENEWED_TTL_S) as lock:
        assert not lock.lost.wait(RENEWED_TTL_S + 0.5)
        with pytest.raises(Timeout), store.lock("nightly", ttl=RENEWED_TTL_S, timeout=0):
            pass


# -------------------------------------------------------------------------------------------- one lock, several callers


def test_one_lock_object_admits_one_thread_at_a_time(store):
    lock = store.lock("nightly", ttl=TTL_S)
    inside = []

    def work(_):
        with lock:
            with lock:  # reentrant
                inside.append(1)
            time.sleep(0.001)
            alone = len(inside) == 1
            inside.clear()
        return alone, lock.lost.is_set()

    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(work, range(12))) == {(True, False)}

    async def use():
        shared = store.aio.lock("nightly", ttl=TTL_S)

        async def enter():
            async with shared:
                async with shared:
                    inside.append(1)
                await asyncio.sleep(0.001)
                alone = len(inside) == 1
                inside.clear()
            return alone

        assert all(await asyncio.gather(*(enter() for _ in range(6))))

    asyncio.run(use())


def is_free(store):
    with contextlib.suppress(Timeout), store.lock("nightly", ttl=TTL_S, timeout=0):
        return True
    return False


def test_lock_is_not_reentrant_across_contexts_in_one_thread(store):
    """Web frameworks run each request in its own context on a pool thread."""
    lock = store.lock("nightly", ttl=TTL_S, timeout=0)
    with lock:
        for context in (contextvars.Context(), contextvars.copy_context()):
            with pytest.raises(Timeout):
                context.run(lock.__enter__)
        for _ in range(2):
            with lock:
                pass
        assert not is_free(store)
    assert is_free(store)


def test_lock_can_be_released_from_another_thread(store):
    lock = store.lock("nightly", ttl=TTL_S, timeout=HANG_S)
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(contextvars.Context().run, lambda: lock.__enter__().token).result()
        second = pool.submit(contextvars.Context().run, lambda: lock.__enter__().token)
        lock.__exit__(None, None, None)
        assert second.result() > first
        lock.__exit__(None, None, None)
    assert is_free(store)


@pytest.mark.parametrize(("limit_s", "error"), [(None, InvalidArgument), (60.0, Timeout)])
def test_blocking_acquire_raises_if_a_task_on_the_same_thread_holds_the_lock(store, limit_s, error):
    lock = store.lock("nightly", ttl=TTL_S, timeout=limit_s)

    async def second():
        with pytest.raises(error, match="its holder needs"), lock:
            pass

    async def first():
        with lock:
            await asyncio.create_task(second())

    asyncio.run(first())
    assert is_free(store)


def test_async_lock_can_be_shared_and_released_across_event_loops(store):
    lock = store.aio.lock("nightly", ttl=TTL_S, timeout=HANG_S)
    inside = []

    async def enter():
        async with lock:
            inside.append(1)
            await asyncio.sleep(0.001)
            return inside.pop() and not inside

    async def several():
        return all(await asyncio.gather(*(enter() for _ in range(4))))

    with ThreadPoolExecutor(3) as pool:
        assert all(pool.map(lambda _: asyncio.run(several()), range(3)))

    async def hand_over():
        await lock.__aenter__()
        await asyncio.to_thread(asyncio.run, lock.__aexit__(None, None, None))

    asyncio.run(hand_over(), debug=True)  # debug mode detects calls from the wrong thread
    assert is_free(store)


def test_cancelled_waiter_does_not_block_other_tasks(store):
    async def use():
        lock = store.aio.lock("nightly", ttl=TTL_S)

        async def enter():
            async with lock:
                return True

        async with lock:
            waiters = [asyncio.create_task(enter()) for _ in range(4)]
            await asyncio.sleep(0)
            waiters[1].cancel()
        waiters[0].cancel()  # just as its turn arrives
        async with asyncio.timeout(HANG_S):
            assert await asyncio.gather(*waiters[2:]) == [True, True]

    asyncio.run(use())


# ---------------------------------------------------------------------------------------------------- abandoned waits


def gets_it_soon(store):
    """Acquire the lock well before a leaked one would expire."""
    with store.lock("nightly", ttl=TTL_S, timeout=HANG_S):
        return True


@pytest.mark.parametrize("call", ["lock", "elected"])
def test_a_cancelled_waiter_is_not_given_the_lock(cluster, store, call):
    async def use():
        enter = getattr(store.aio, call)

        async def want():
            async with enter("nightly", ttl=TTL_S):
                pass

        async with enter("nightly", ttl=TTL_S):
            waiters = [asyncio.create_task(want()) for _ in range(3)]
            await asyncio.to_thread(wait_until, lambda: waiting(cluster) == 3)
            for one in waiters:
                one.cancel()
            await asyncio.gather(*waiters, return_exceptions=True)
            assert all(one.cancelled() for one in waiters)
        async with enter("nightly", ttl=TTL_S, timeout=HANG_S):
            pass

    asyncio.run(use())


def test_lock_granted_during_cancellation_is_released(store):
    async def use():
        for number in range(30):

            async def want():
                async with store.aio.lock("nightly", ttl=TTL_S):
                    await asyncio.sleep(3600)

            waiter = asyncio.create_task(want())
            await asyncio.sleep(number * 0.0002)
            waiter.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await waiter
            async with store.aio.lock("nightly", ttl=TTL_S, timeout=HANG_S):
                pass

    asyncio.run(use())


def test_waiting_clients_get_a_lock_in_order_of_arrival(cluster, store):
    served = []

    def wait_for_it(number):
        with (store if number % 2 else cluster.leader).lock("in order", ttl=TTL_S, timeout=HANG_S):
            served.append(number)

    wait_until(lambda: waiting(cluster) == 0)
    with ThreadPoolExecutor(6) as pool, cluster.leader.lock("in order", ttl=TTL_S):
        for number in range(6):
            pool.submit(wait_for_it, number)
            wait_until(lambda arrived=number + 1: waiting(cluster) == arrived)
    assert served == list(range(6))


@pytest.mark.speed
def test_lock_handoff_cost_is_independent_of_queue_length(tmp_path):
    async def first_turns_s(store, waiters):
        served, last_turn = [], asyncio.Event()

        async def take(number):
            async with store.aio.lock("busy", ttl=TTL_S):
                served.append(number)
                if len(served) == 50:
                    last_turn.set()
                    await asyncio.Event().wait()

        async with store.aio.lock("busy", ttl=TTL_S):
            tasks = [asyncio.create_task(take(number)) for number in range(waiters)]
            await asyncio.to_thread(wait_until, lambda: store.engine.status().counters["waiting"] == waiters)
            before = time.process_time()
        await last_turn.wait()
        spent_s = time.process_time() - before
        assert served == list(range(50))
        for task in reversed(tasks):
            task.cancel()
        await asyncio.wait(tasks)
        return spent_s

    with tenure.open(tmp_path, config=STABLE) as store:
        short_s, long_s = (asyncio.run(first_turns_s(store, waiters)) for waiters in (60, 2000))
    took_less(long_s, 4 * short_s)


def test_duplicate_lock_requests_all_receive_the_same_token(cluster):
    where = parse_dial_address("address", cluster.leader.engine.redis_address)
    wait_until(lambda: waiting(cluster) == 0)
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(3) as pool:
        answers = []
        with cluster.leader.lock("copied", ttl=TTL_S):
            for holder in (5, 6, 5):
                link = stack.enter_context(contextlib.closing(Connection(where, None, None, HANG_S)))
                take = encode(ACQUIRE, b"copied", holder, TTL_S * 1000, WAIT_FOREVER_MS)
                answers.append(pool.submit(link.ask, [b"TENURE.TAKE", take], HANG_S))
                wait_until(lambda: waiting(cluster) == len(answers))
        token = decode(answers[0].result())
        assert decode(answers[2].result()) == token > 0
        assert not answers[1].done()
        link.ask([b"TENURE.CALL", encode(RELEASE, b"copied", 5)], HANG_S)
        assert decode(answers[1].result()) > token


def test_closing_a_client_cancels_its_pending_lock_request(cluster):
    with tenure.connect(follower(cluster), timeout=HANG_S) as holder, ThreadPoolExecutor(1) as pool:
        with holder.lock("nightly", ttl=TTL_S):
            with tenure.connect(follower(cluster), timeout=HANG_S) as other:
                waiter = pool.submit(other.lock("nightly", ttl=TTL_S).__enter__)
                wait_until(lambda: waiting(cluster))
            with pytest.raises((Closed, OutcomeUnknown)):
                waiter.result(HANG_S)
        assert gets_it_soon(holder)


def test_closing_a_client_releases_its_lock(cluster):
    other = tenure.connect(follower(cluster), timeout=HANG_S)
    with other.lock("nightly", ttl=TTL_S):
        other.close()
    with tenure.connect(follower(cluster), timeout=HANG_S) as store:
        assert gets_it_soon(store)


def test_release_cancels_the_same_holders_pending_request(cluster):
    """The request may still be queued because its disconnect has not been noticed yet."""
    where = parse_dial_address("address", cluster.leader.engine.redis_address)
    waiter, other = (Connection(where, None, None, HANG_S) for _ in range(2))
    with (
        contextlib.closing(waiter),
        contextlib.closing(other),
        ThreadPoolExecutor(1) as pool,
        cluster.leader.lock("nightly", ttl=TTL_S),
    ):
        take = encode(ACQUIRE, b"nightly", 5, TTL_S * 1000, WAIT_FOREVER_MS)
        answer = pool.submit(waiter.ask, [b"TENURE.TAKE", take], HANG_S)
        wait_until(lambda: waiting(cluster))
        other.ask([b"TENURE.CALL", encode(RELEASE, b"nightly", 5)], HANG_S)
        assert decode(answer.result()) == 0
    assert gets_it_soon(cluster.leader)


INTERRUPTED = """
import signal, sys, time
import tenure
with tenure.connect(sys.argv[1]) as store:
    print("begins", flush=True)
    try:
        with store.lock("nightly", ttl=3600): pass
    except KeyboardInterrupt:
        print("interrupted", flush=True)
    time.sleep(300)
"""


@pytest.mark.parametrize("end", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_or_killed_waiter_is_not_given_the_lock(cluster, end):
    with tenure.connect(follower(cluster), timeout=HANG_S) as store:
        with store.lock("nightly", ttl=TTL_S):
            command = [sys.executable, "-c", INTERRUPTED, follower(cluster)]
            with Process(command, stdout=subprocess.PIPE, text=True) as waiter:
                assert waiter.read_line() == "begins\n"
                wait_until(lambda: waiting(cluster))
                waiter.send_signal(end)
                assert waiter.stdout.readline() == ("interrupted\n" if end == signal.SIGINT else "")
                wait_until(lambda: not waiting(cluster))
        assert gets_it_soon(store)


def test_signal_delivered_to_another_thread_interrupts_a_lock_wait(cluster):
    """Simulates a signal just before the wait: no system call is interrupted."""
    elsewhere = "lambda: (input(), signal.raise_signal(signal.SIGINT))"
    program = f"import threading; threading.Thread(target={elsewhere}, daemon=True).start()\n{INTERRUPTED}"
    command = [sys.executable, "-c", program, follower(cluster)]
    with (
        cluster.leader.lock("nightly", ttl=TTL_S),
        Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as waiter,
    ):
        assert waiter.read_line() == "begins\n"
        wait_until(lambda: waiting(cluster))
        print(file=waiter.stdin, flush=True)
        assert waiter.read_line() == "interrupted\n"


def test_lock_granted_to_a_disconnected_client_is_released(cluster):
    """The leader may grant the lock before it learns of the disconnect, so the follower must release it."""
    where = parse_dial_address("address", follower(cluster))
    with tenure.connect(follower(cluster), timeout=HANG_S) as store:
        for number in range(12):
            with store.lock("nightly", ttl=TTL_S):
                killed = Connection(where, None, None, HANG_S)
                take = encode(ACQUIRE, b"nightly", number + 1, TTL_S * 1000, WAIT_FOREVER_MS)
                killed._socket.sendall(b"*2\r\n$11\r\nTENURE.TAKE\r\n$%d\r\n%b\r\n" % (len(take), take))
                wait_until(lambda: waiting(cluster))
                killed.close()
            assert gets_it_soon(store)


def test_many_waiters_do_not_block_the_holders_calls(cluster):
    async def use(store):
        async def work():
            async with store.lock("nightly", ttl=TTL_S):
                return await store.increment("turns")

        async with asyncio.timeout(HANG_S):
            assert sorted(await asyncio.gather(*(work() for _ in range(9)))) == list(range(1, 10))

    cluster.leader.delete("turns")
    with tenure.connect(follower(cluster), timeout=HANG_S) as store:
        asyncio.run(use(store.aio))


def test_cancelled_task_does_not_commit_its_transaction(cluster):
    """The transaction function is still running on a worker thread."""
    begun, cancelled = threading.Event(), threading.Event()
    ended = []

    def function(transaction):
        transaction["late"] = b"1"
        begun.set()
        cancelled.wait(HANG_S)
        try:
            transaction.get("other")
        finally:
            ended.append(True)

    async def use(store):
        task = asyncio.create_task(store.aio.run(function))
        await asyncio.to_thread(begun.wait)
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        cancelled.set()

    with tenure.connect(follower(cluster), timeout=HANG_S) as store:
        asyncio.run(use(store))
        wait_until(lambda: ended)
        wait_until(lambda: all(one.name != "tenure-connect" for one in threading.enumerate()))
        assert store.get("late") is None
