"""Waiters share threads and descriptors, and a write wakes only the affected watchers."""

import asyncio
import contextlib
import threading
import time
from datetime import timedelta
from pathlib import Path

import pytest
from tests.harness.postgresql_server import new_store
from tests.harness.speed import took_less
from tests.harness.threads import threads_of
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, SLOWDOWN, wait_until, wait_until_async

import tenure
from tenure._services.locks import acquisitions

FEW = 24  # extra descriptors allowed, counting both ends of each connection


@pytest.fixture(params=["open", "shared", "connect", "postgresql"])
def store(request, tmp_path):
    if request.param == "postgresql":
        with tenure.open(new_store()) as chosen:
            chosen.waiting = lambda: sum(
                call.lock_deadline > 0 for call in dict(chosen._backend.instance.calls.writes).values()
            )
            yield chosen
        return
    with contextlib.ExitStack() as stack:
        member = tenure.open(tmp_path / "data", shared=request.param == "shared", redis="127.0.0.1:0", config=STABLE)
        stack.enter_context(member)
        if request.param == "connect":
            stack.enter_context(connected := tenure.connect(member.engine.redis_address, timeout=HANG_S))
        chosen = connected if request.param == "connect" else member
        chosen.waiting = lambda: member.engine.status().counters["waiting"]
        yield chosen


def counts():
    return len(threads_of()), len(list(Path("/proc/self/fd").iterdir()))


@pytest.mark.long
def test_background_services_use_few_threads_and_descriptors(store, monkeypatch):
    async def first_change(number):
        async with store.aio.watch(f"inbox/{number}/") as changes:
            ready.append(number)
            return (await anext(changes)).value

    async def take_turn():
        async with store.aio.lock("popular", ttl=600):
            pass

    async def crowd():
        held = [await store.aio.lock(f"held/{number}", ttl=HANG_S).acquire() for number in range(300)]
        for number in range(300):
            store.every(timedelta(days=20_000), name=f"job {number}")(lambda: None)
        watchers = [asyncio.create_task(first_change(number)) for number in range(1000)]
        async with store.aio.lock("popular", ttl=600):
            waiters = [asyncio.create_task(take_turn()) for _ in range(1000)]
            await asyncio.to_thread(wait_until, lambda: store.waiting() == len(ready) == 1000, "all wait")
            until = max(lock.lost.acquisition.valid_until for lock in held)
            await wait_until_async(
                lambda: all(lock.lost.acquisition.valid_until > until for lock in held), "they are renewed"
            )
            during = counts()
        await store.aio.set_many({f"inbox/{number}/mail": b"%d" % number for number in range(1000)})
        assert await asyncio.gather(*watchers) == [b"%d" % number for number in range(1000)]
        await asyncio.gather(*waiters)
        assert not any(lock.lost.is_set() for lock in held)
        return during

    monkeypatch.setattr(acquisitions, "RENEWALS_PER_TTL", 30)  # renew often, to keep the test short
    ready = []
    store["warm"] = b""
    before = counts()
    during = asyncio.run(crowd())
    assert during[0] - before[0] < 8
    assert during[1] - before[1] < FEW


@pytest.mark.long
def test_threads_that_wait_for_a_lock_share_descriptors(store):
    def take_turn():
        with store.lock("popular", ttl=600):
            served.append(None)

    crowd = 1000 // SLOWDOWN  # fewer under ThreadSanitizer, where 1,000 threads saturate the CPUs
    served, threads = [], [threading.Thread(target=take_turn) for _ in range(crowd)]
    before = counts()
    with store.lock("popular", ttl=600):
        for thread in threads:
            thread.start()
        wait_until(lambda: store.waiting() == crowd, "all wait")
        during = counts()
    for thread in threads:
        thread.join()
    assert len(served) == crowd
    assert during[0] - before[0] < crowd + 8
    assert during[1] - before[1] < 2 * 64 + FEW  # up to 64 threads get their own connection


@pytest.mark.figures
def test_write_cost_is_independent_of_unrelated_watchers(store):
    def cost_s(watchers):
        with contextlib.ExitStack() as stack:
            for number in range(watchers):
                stack.enter_context(store.watch(f"{'az'[number % 2]}/{number}/"))
            time.sleep(1)
            before = time.process_time()
            for _ in range(200):
                store.increment("m/visits")
                time.sleep(0.005)
            return time.process_time() - before

    costs = [(cost_s(10), cost_s(1000)) for _ in range(3)]
    few_s, many_s = map(min, zip(*costs, strict=True))
    print(f"1,000 watchers against 10: {many_s / few_s:.2f}")
    took_less(many_s, 1.2 * few_s)
