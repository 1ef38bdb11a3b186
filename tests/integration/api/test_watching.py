"""Watchers and locks on three real members, across leader changes and restarts."""

import asyncio
import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.store_calls import RENEWED_TTL_S, counting
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until

from tenure.errors import Closed, Compacted, LockLost, Timeout


@pytest.fixture
def cluster():
    with LocalCluster(3, config=SHORT_PROMISES) as running:
        yield running


def test_watchers_on_all_members_see_the_same_changes(cluster):
    leader = cluster.leader
    leader["flags/a"] = b"0"
    begin = leader.snapshot().version
    with ThreadPoolExecutor(3) as pool:
        watching = [
            pool.submit(lambda store=store: list(islice(store.watch("flags/", after=begin), 4)))
            for store in cluster.stores.values()
        ]
        leader.set_many({"flags/b": b"1", "other": b"", "flags/c": b"2"})
        cluster.followers[0].delete("flags/a")
        cluster.followers[1].append("flags/b", b"1")
        seen = [one.result() for one in watching]
    assert [(change.key, change.value) for change in seen[0]] == [
        (b"flags/b", b"1"),
        (b"flags/c", b"2"),
        (b"flags/a", None),
        (b"flags/b", b"11"),
    ]
    assert seen[0] == seen[1] == seen[2]
    assert list(islice(leader.watch("flags/", after=seen[0][0].place), 3)) == seen[0][1:]


def test_watcher_sees_each_change_once_across_leader_changes_and_restarts(cluster):
    """The watcher resumes on another member after each stop."""
    watched, written, over = [], [], threading.Event()

    def watch():
        cursor = 0
        while True:
            store = next(iter(dict(cluster.stores).values()))
            with contextlib.suppress(Closed):
                for change in store.watch("n/", after=cursor):
                    if change.key == b"n/end":
                        return
                    watched.append(change.key)
                    cursor = change.place

    def write():
        while not over.is_set():
            written.append(b"n/%d" % len(written))
            cluster.stores[3][written[-1]] = b""
        cluster.stores[3]["n/end"] = b""

    def wait_for_more():
        goal = len(watched) + 80
        wait_until(lambda: len(watched) >= goal)

    threads = [threading.Thread(target=one, daemon=True) for one in (watch, write)]
    for thread in threads:
        thread.start()
    try:
        wait_for_more()
        cluster.leader.engine.transfer_leadership(3)
        for id in (1, 2, 1):
            wait_for_more()
            cluster.stop(id)
            cluster.start(id)
        wait_for_more()
    finally:
        over.set()
        for thread in threads:
            thread.join(HANG_S)
    assert not any(thread.is_alive() for thread in threads)
    assert watched == written


def test_a_watch_from_a_compacted_version_must_start_from_a_new_snapshot(cluster):
    leader = cluster.leader
    leader["k"] = b""
    version = leader.snapshot().version
    for _ in range(6):
        leader["k"] = bytes(1 << 20)
    with pytest.raises(Compacted):
        next(leader.watch(after=version))
    with leader.snapshot() as then:
        watching = leader.watch(after=then.version)
    leader["k"] = b"new"
    assert next(watching).value == b"new"


def test_watcher_raises_closed_when_its_member_closes(cluster):
    follower = cluster.followers[0]
    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(lambda: next(follower.watch()))
        time.sleep(0.1)
        follower.close()
        with pytest.raises(Closed):
            watching.result()


def test_async_watcher_sees_every_change_in_order(cluster):
    store = cluster.followers[0]

    async def use():
        version = store.snapshot().version
        seen = []

        async def watch():
            async for change in store.aio.watch("k", after=version):
                seen.append(change.value)
                if change.value == b"19":
                    return

        watching = asyncio.create_task(watch())
        for number in range(20):
            await store.aio.set("k", b"%d" % number)
        await watching
        assert seen == [b"%d" % number for number in range(20)]

    asyncio.run(use())


# -------------------------------------------------------------------------------------------------------------- locks


def test_lock_is_exclusive_and_its_tokens_increase(cluster):
    stores = [cluster.leader, *cluster.followers]
    held, tokens = [], []

    def work(number):
        with stores[number % 3].lock("nightly", ttl=HANG_S, timeout=HANG_S if number % 2 else None) as lock:
            held.append(number)
            assert held == [number]
            tokens.append(lock.token)
            time.sleep(0.005)
            held.remove(number)
            assert not lock.lost.is_set()

    with ThreadPoolExecutor(12) as pool:
        list(pool.map(work, range(36)))
    assert tokens == sorted(set(tokens))


def test_acquiring_a_held_lock_times_out(cluster):
    with cluster.leader.lock("nightly", ttl=3600):
        for store in (cluster.leader, cluster.followers[0]):
            for timeout in (0, 0.2):
                with pytest.raises(Timeout), store.lock("nightly", timeout=timeout):
                    pass
        with cluster.leader.lock("other", timeout=0), cluster.leader.elected("nightly", timeout=0):
            pass
    with cluster.followers[0].lock("nightly", timeout=0):
        pass


def test_lock_is_renewed_across_a_leader_change(cluster):
    follower = cluster.stores[next(id for id in cluster.stores if id != cluster.leader_id())]
    with follower.lock("nightly", ttl=RENEWED_TTL_S) as lock:
        cluster.stop(cluster.leader_id())
        cluster.elect()
        assert not lock.lost.wait(RENEWED_TTL_S + 0.5)
        with pytest.raises(Timeout), cluster.leader.lock("nightly", timeout=0):
            pass


def test_lock_moves_to_next_client_when_holders_member_stops(cluster):
    follower = cluster.followers[0]
    with pytest.raises(LockLost), follower.lock("nightly", ttl=0.6) as lock:  # noqa: PT012
        follower.close(graceful=False)
        assert lock.lost.wait(HANG_S)
        with cluster.leader.lock("nightly", timeout=HANG_S) as other:
            assert other.token > lock.token


def test_async_locks_support_contention_cancellation_and_timeouts(cluster):
    async def use():
        store, order = cluster.followers[0].aio, []

        async def work(number):
            async with store.lock("nightly", timeout=HANG_S if number % 2 else None) as lock:
                order.append(lock.token)
                await asyncio.sleep(0)

        async with store.elected("indexer") as term:
            assert term.token
            waiting = asyncio.create_task(store.elected("indexer").__aenter__())
            await asyncio.sleep(0.05)
            waiting.cancel()  # a cancelled waiter must not block others
            await asyncio.gather(*(work(number) for number in range(20)))
        async with store.elected("indexer", timeout=HANG_S):
            pass
        assert order == sorted(set(order))
        with pytest.raises(Timeout):
            async with store.lock("a"), store.lock("a", timeout=0):
                pass

    asyncio.run(use())


# -------------------------------------------------------------------------------------------- exactly-once writes


def test_increments_apply_exactly_once_when_the_leader_crashes(cluster):
    with counting(cluster.followers[0], 8) as wait_for:
        wait_for(50)
        cluster.kill(cluster.leader_id())
        cluster.elect()
        wait_for(350)
