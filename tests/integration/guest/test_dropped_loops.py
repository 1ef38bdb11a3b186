"""A program may make an event loop for each request, and drop it without closing it. No store keeps that loop alive."""

from __future__ import annotations

import asyncio
import dataclasses
import weakref

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, collect_garbage, wait_until
from tests.integration.store.ways import WAYS, empty_memory

import tenure
from tenure.replicated import Replicated, command

pytestmark = pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")


@pytest.fixture(scope="module", params=WAYS)
def store(request, tmp_path_factory):
    with WAYS[request.param].open(tmp_path_factory.mktemp("way") / "data") as opened:
        yield opened


def check_that_its_loop_is_freed(request):
    loop = asyncio.new_event_loop()
    loop.run_until_complete(request())
    find_loop = weakref.ref(loop)
    with loop._ssock:  # asyncio's finalizer fails if a garbage collection happens to close this socket first
        del loop
        wait_until(lambda: collect_garbage() or find_loop() is None, "the loop is freed")


def test_reads_and_writes(store):
    async def request():
        assert await store.aio.increment("visits") == int(await store.aio.get("visits"))
        await store.aio.run(lambda transaction: transaction.set("seen", b"1"))

    check_that_its_loop_is_freed(request)


def test_locks_limits_and_cached_functions(store):
    lock = store.aio.lock("export", ttl=10 * HANG_S)

    @store.aio.cached(ttl=10 * HANG_S)
    async def double(number):
        return 2 * number

    async def request():
        async with lock, store.aio.semaphore("pool", 2, ttl=10 * HANG_S):
            assert await store.aio.limit("requests", 5, per=1000)
            assert await double(4) == 8

    check_that_its_loop_is_freed(request)


@pytest.mark.parametrize("make", [lambda aio: aio.lock("role"), lambda aio: aio.semaphore("role", 1)])
def test_a_task_that_holds_a_lock_is_not_collected(make):
    async def hold(entered):
        async with make(store.aio):
            entered.set()
            await asyncio.Event().wait()

    async def main():
        find_task = weakref.ref(asyncio.create_task(hold(entered := asyncio.Event())))
        await entered.wait()
        collect_garbage()
        assert find_task() is not None

    with empty_memory() as store:
        asyncio.run(main())


def test_a_callback_of_settings():
    async def request():
        tenure.feed_of(flags).on_change(lambda before, after: seen.append(after.beta))

    with empty_memory() as store:
        flags, seen = store.settings("flags/", dataclasses.make_dataclass("Flags", [("beta", bool, False)])), []
        check_that_its_loop_is_freed(request)
        store.json["flags/beta"] = True
        wait_until(lambda: seen == [True])


class Counter:
    def __init__(self):
        self.count = 0

    @command
    def add(self):
        self.count += 1
        return self.count


def test_a_replicated_class(tmp_path):
    async def request():
        changed = counter.aio.wait_for(lambda state: state.count)
        assert await asyncio.gather(changed, counter.aio.call(Counter.add)) == [1, 1]

    with Replicated(Counter, tmp_path, config=STABLE) as counter:
        check_that_its_loop_is_freed(request)


def test_a_pending_call_survives_a_garbage_collection(store):
    async def write(finished):
        finished.set_result(await store.aio.increment("pending", timeout=float("inf")))

    async def main():
        finished = asyncio.get_running_loop().create_future()
        asyncio.create_task(write(finished))  # noqa: RUF006 - only the call may keep the task alive
        await asyncio.sleep(0)
        collect_garbage()
        return await asyncio.wait_for(finished, HANG_S)

    assert asyncio.run(main()) == 1
