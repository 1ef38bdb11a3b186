"""Rate limits: exact in one process, and within the stated error in several."""

import asyncio
import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from tests.integration.cli.processes import wait_until

from tenure._api import commands
from tenure._api.services.limits import Limiter
from tenure._process.clock import now_s
from tenure.errors import Closed, InvalidArgument, Timeout
from tenure.testing import Cluster

from .programs import run_program

HOUR = 3600
COUNTER = "tenure:limit:3600000:k"


@pytest.mark.parametrize("exact", [False, True])
def test_one_process_lets_exactly_the_limit_pass(store, exact):
    decisions = [store.limit("k", 3, per=HOUR, exact=exact) for _ in range(4)]
    assert [(bool(one), one.remaining) for one in decisions] == [(True, 2), (True, 1), (True, 0), (False, 0)]
    assert decisions[0].retry_after == 0
    assert HOUR - 60 < decisions[-1].retry_after < HOUR + 1
    assert store.ttl(COUNTER) <= HOUR
    assert store.limit("k", 10, per=HOUR, exact=exact), "a raised limit applies at once"
    assert store.limit("k", 3, per=60, exact=exact), "another window length is another limit"
    assert not store.limit("other", 0, per=HOUR, exact=exact)


@pytest.mark.parametrize("exact", [False, True])
def test_a_request_passes_after_retry_after(connect, exact):
    store = connect()
    while decision := store.limit("k", 2, per=0.2, exact=exact):
        pass
    time.sleep(decision.retry_after)
    assert store.limit("k", 2, per=0.2, exact=exact)


@pytest.mark.parametrize(("exact", "error"), [(False, 4 * 10), (True, 0)])
def test_several_processes_stay_within_the_stated_error(connect, exact, error):
    def passed(store):
        return sum(store.limit("k", 100, per=HOUR, exact=exact).allowed for _ in range(50))

    with ThreadPoolExecutor(8) as pool:
        assert 100 <= sum(pool.map(passed, [connect() for _ in range(4)] * 2)) <= 100 + error


def test_many_requests_share_a_write_and_close_sends_the_rest(cluster, connect):
    store, before = connect(), cluster.leader.snapshot().version
    assert all(store.limit("k", 10**6, per=HOUR) for _ in range(10_000))
    store.close()
    wait_until(lambda: cluster.leader.get(COUNTER) == b"10000", "all are counted")
    assert cluster.leader.snapshot().version - before < 500
    with pytest.raises(Closed):
        store.limit("k", 10**6, per=HOUR)


def test_a_count_far_below_its_limit_arrives_with_fewer_writes_and_still_in_time(cluster, connect):
    store, before = connect(), cluster.leader.snapshot().version
    began, requests = time.monotonic(), 0
    while time.monotonic() - began < 0.6:
        requests += store.limit("k", 10**6, per=HOUR).allowed
        time.sleep(0.005)
    wait_until(lambda: cluster.leader.get(COUNTER) == b"%d" % requests, "all are counted")
    changes = cluster.leader.watch(COUNTER, after=before)
    writes = next(number for number, one in enumerate(changes, 1) if one.json == requests)
    assert writes <= 3 + (time.monotonic() - began) / 0.5
    assert sum(store.limit("k", 2000, per=HOUR).allowed for _ in range(2000)) == 2000 - requests


@pytest.mark.parametrize("key", ["k", b"k", "größe"])
def test_the_compiled_shortcut_decides_as_the_limiter_does(key):
    def outcomes(call, limit, count, unconfirmed, left_s):
        limiter = Limiter(SimpleNamespace(check=lambda: None))
        limiter._thread = "none is started"
        window = limiter._begin((commands.key_bytes(key), 60), now_s() + left_s - 60)
        window.count, window.unconfirmed = count, unconfirmed
        decision = getattr(limiter, call)(key, limit, 60)
        state = (window.unconfirmed, len(limiter._unsent), len(limiter._unhurried), limiter._is_urgent.is_set())
        return decision if decision is None else (type(decision), *decision[:2], round(decision[2], -2)), state

    for case in itertools.product((0, 20, 80, 2**70), (-5, 0, 3, 76, 77, 80, 2**63 - 1), range(9), (-1, 1000)):
        assert outcomes("decide_quickly", *case) == outcomes("decide_now", *case), case


def test_a_cancelled_task_does_not_disturb_the_others(store):
    async def passed():
        tasks = [asyncio.create_task(store.aio.limit("k", 20, per=HOUR)) for _ in range(50)]
        await asyncio.sleep(0)
        if tasks[-1].cancel():
            tasks.pop()
        count = sum(one.allowed for one in await asyncio.gather(*tasks))
        assert not await store.aio.limit("k", 20, per=HOUR, exact=True)
        return count

    assert asyncio.run(passed()) == 20


def test_without_a_majority_only_the_share_passes():
    with Cluster(2) as cluster:
        cluster.stop(2, graceful=False)
        store = cluster.stores[1]
        assert all(store.limit("k", 50, per=HOUR) for _ in range(5))
        with pytest.raises(Timeout):
            store.limit("k", 50, per=HOUR, timeout=0.05)
        with pytest.raises(Timeout):
            asyncio.run(store.aio.limit("k", 50, per=HOUR, timeout=0.05))
        cluster.start(2)
        assert store.limit("k", 50, per=HOUR, timeout=40).remaining <= 44


def test_a_damaged_counter_fails_only_its_own_limit(connect):
    store = connect()
    store[COUNTER] = b"text"
    assert store.limit("k", 5, per=HOUR)
    with pytest.raises(InvalidArgument, match="not a number"):
        store.limit("k", 5, per=HOUR)
    assert all(store.limit("other", 5, per=HOUR) for _ in range(5))
    del store[COUNTER]
    assert store.limit("k", 5, per=HOUR)


def test_an_unexpected_error_reaches_the_caller_and_counting_goes_on(connect):
    store = connect()

    def fail(*arguments):
        raise MemoryError

    store._backend.send = fail
    assert store.limit("k", 5, per=HOUR)
    with pytest.raises(MemoryError):
        store.limit("k", 5, per=HOUR, timeout=10)
    del store._backend.send
    wait_until(lambda: store.get(COUNTER) == b"1", "the count arrives")


def test_ended_windows_are_forgotten(connect):
    store = connect()
    for number in range(1000):
        store.limit(f"old:{number}", 0, per=0.01)
    time.sleep(0.01)
    for number in range(600):
        store.limit(f"new:{number}", 5, per=HOUR)
    assert len(store._background.limiter.get()._windows) == 600
    wait_until(lambda: len(list(store.keys("tenure:limit:"))) == 600, "more than one batch is counted")


def test_wrong_arguments(connect):
    store = connect()
    for name, value in [("limit", -1), ("limit", 1.5), ("limit", True), ("per", 0), ("key", 42), ("key", "k" * 1001)]:
        for exact in (False, True):
            with pytest.raises(InvalidArgument, match=f"^{name}: "):
                store.limit(**{"key": "k", "limit": 1, "per": 1, name: value}, exact=exact)


def test_a_forked_child_counts_only_its_own_requests(cluster, addresses):
    program = """
        for _ in range(7):
            store.limit("k", 1000, per=3600)
        child = os.fork()
        store.limit("k", 1000, per=3600)
        while int(store.get("tenure:limit:3600000:k", 0)) < 9:
            time.sleep(0.01)
        if child:
            assert os.wait()[1] == 0
    """
    run_program(addresses, program)
    assert cluster.leader[COUNTER] == b"9"
