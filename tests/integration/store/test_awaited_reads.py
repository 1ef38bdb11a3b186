"""The compiled fast path of awaited reads without a lease behaves like the general path, on members and in workers."""

import asyncio
import contextlib
import inspect
import math
import weakref
from dataclasses import replace
from unittest import mock

import pytest
import uvloop
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.watch_starts import delayed_start

import tenure
from tenure import _keyvalue
from tenure._api import reads
from tenure._shared import mapped_backend
from tenure.engine._network.ports import reserved_ports
from tenure.errors import Closed, InvalidArgument, Timeout

CONFIG = replace(STABLE, reads="read_index", election_timeout_s=2.0)
TASKS = 50


class Group:
    """Two members, so that stopping the other one makes every read of `store` wait."""

    def __init__(self, folder, ports, *, shared):
        self._folder, self._members = folder, {id: f"127.0.0.1:{port}" for id, port in enumerate(ports, 1)}
        self.start_other()
        self.store = self._open(1, **({"shared": True, "keeper": False} if shared else {}))
        self.store["key"] = b"value"

    def _open(self, id, **options):
        return tenure.open(
            self._folder / str(id), cluster="c", member_id=id, members=self._members, config=CONFIG, **options
        )

    def start_other(self):
        self.other = self._open(2)

    def close(self):
        for store in (self.store, self.other):
            store.close(graceful=False)


def group_in(folder, kind):
    with reserved_ports(2) as ports:
        made = Group(folder, ports, shared=kind == "worker")
        yield made
        made.close()


@pytest.fixture(scope="module", params=["member", "worker"])
def store(request, tmp_path_factory):
    for made in group_in(tmp_path_factory.mktemp("group"), request.param):
        yield made.store


@pytest.fixture(params=["member", "worker"])
def group(request, tmp_path):
    yield from group_in(tmp_path, request.param)


async def start_reads(store, timeouts):
    tasks = [asyncio.create_task(store.aio.get("key", timeout=timeout)) for timeout in timeouts]
    await asyncio.sleep(0)
    return tasks


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_every_kind_of_read_gets_its_own_result(store, run):
    aio = store.aio
    store.set_many({f"n/{number}": b"%d" % number for number in range(TASKS)})

    async def read(number):
        key, value = f"n/{number}", b"%d" % number
        assert await aio.get(key) == value
        assert await aio.get(key.encode(), timeout=math.inf) == value
        assert await aio.get("missing", number, timeout=round(HANG_S)) == number
        assert await aio.get_many([key, "missing"]) == [value, None]
        assert (await aio.ttl(key), await aio.exists("missing")) == (math.inf, False)
        assert (await aio.snapshot()).get(key) == value
        assert [pair async for pair in aio.items(start=key, limit=1)] == [(key.encode(), value)]

    async def main():
        await asyncio.gather(*map(read, range(TASKS)))

    run(main())


def test_concurrent_reads_mostly_avoid_the_general_path(store, monkeypatch):
    general, read_async = [], reads.read_async
    monkeypatch.setattr(reads, "read_async", lambda *arguments: general.append(1) or read_async(*arguments))

    async def main():
        return await asyncio.gather(*await start_reads(store, [None] * TASKS))

    assert asyncio.run(main()) == [b"value"] * TASKS
    assert len(general) <= 2


@pytest.mark.system
def test_an_expired_key_and_a_wrong_argument_are_left_to_the_general_path(store):
    async def main():
        await store.aio.set("brief", b"", px=1)
        await asyncio.sleep(0.01)
        assert await asyncio.gather(*(store.aio.get("brief") for _ in range(TASKS))) == [None] * TASKS
        others = await start_reads(store, [None] * 3)
        for timeout in ("soon", math.nan):
            with pytest.raises(InvalidArgument, match="timeout"):
                await store.aio.get("key", timeout=timeout)
        with pytest.raises(Timeout):
            await store.aio.get("key", timeout=0)
        await asyncio.gather(*others)

    asyncio.run(main())


@pytest.mark.parametrize("passes", [0, 1, 2])
@pytest.mark.system
def test_cancelling_the_first_reads_does_not_affect_those_that_joined_them(store, passes):
    async def main():
        tasks = await start_reads(store, [None] * TASKS)
        for _ in range(passes):
            await asyncio.sleep(0)
        for task in tasks[:3]:
            task.cancel()
        return await asyncio.gather(*tasks[3:])

    assert asyncio.run(main()) == [b"value"] * (TASKS - 3)


@pytest.mark.parametrize("passes", [1, 2, 3])
@pytest.mark.system
def test_a_read_does_not_use_a_confirmation_that_was_requested_before_it_began(group, passes):
    async def main():
        earlier = await start_reads(group.store, [None] * 5)
        for _ in range(passes):
            await asyncio.sleep(0)
        group.store.get("key")  # the loop is blocked while their confirmation arrives
        group.other.close(graceful=False)
        # The read has no timeout of its own, since a shorter one than theirs would already keep it from joining them.
        late = asyncio.ensure_future(group.store.aio.get("key"))
        await asyncio.wait([late], timeout=0.3)
        assert not late.done()
        for task in (*earlier, late):
            task.cancel()

    asyncio.run(main())


def test_a_read_waits_for_the_start_of_a_watch(store):
    """Otherwise the watch could start after a change that the read has not seen."""

    async def main():
        assert await store.aio.get("key") == b"value"  # prepares the fast path
        with delayed_start(), contextlib.closing(store.aio.watch()), pytest.raises(Timeout, match="was not sent"):
            await store.aio.get("key", timeout=0.3)

    asyncio.run(main())


def test_each_read_keeps_its_own_timeout_and_survives_an_outage(group):
    group.other.close(graceful=False)

    async def main():
        tasks = await start_reads(group.store, [HANG_S, 0.05, 0.05, HANG_S, 0.05, None, None])
        for hasty in (tasks[1], tasks[2], tasks[4]):
            with pytest.raises(Timeout):
                await hasty
        tasks.pop().cancel()
        await asyncio.to_thread(group.start_other)
        return await asyncio.gather(tasks[0], tasks[3], tasks[5])

    assert asyncio.run(main()) == [b"value"] * 3


def test_the_timeout_of_a_read_that_has_joined_others_names_its_cause(group):
    group.other.close(graceful=False)

    async def last_error():
        *_, error = await asyncio.gather(*await start_reads(group.store, [0.3] * 5), return_exceptions=True)
        return str(error)

    # On a stalled machine, a read can run out of time before it has asked anybody.
    wait_until(lambda: "member 2" in asyncio.run(last_error()), "an error names the missing member")


def test_closing_the_store_ends_its_waiting_reads(group):
    group.other.close(graceful=False)

    async def main():
        tasks = await start_reads(group.store, [None] * TASKS)
        await asyncio.to_thread(group.store.close, graceful=False)
        return await asyncio.gather(*tasks, return_exceptions=True)

    assert {type(outcome) for outcome in asyncio.run(main())} == {Closed}


def test_a_worker_sends_few_requests_and_counts_every_miss(tmp_path, monkeypatch):
    sent, attempts = [], mapped_backend.Attempts
    monkeypatch.setattr(mapped_backend, "Attempts", lambda *arguments: sent.append(1) or attempts(*arguments))

    async def main(store):
        await asyncio.gather(*await start_reads(store, [None] * TASKS))

    for made in group_in(tmp_path, "worker"):
        _, before = made.store._backend.monitor.read_counts()
        asyncio.run(main(made.store))
        assert made.store._backend.monitor.read_counts() == (0, before + TASKS)
    assert len(sent) <= 4


@pytest.mark.system
def test_a_workers_read_is_not_starved_by_fences_that_time_out(tmp_path, monkeypatch):
    class SlowAttempts(mapped_backend.Attempts):
        """Fails a fence with a short timeout after a few passes of the event loop, and holds back the others."""

        async def run_async(self, request):
            for _ in range(3):
                await asyncio.sleep(0)
            if self.deadline - self._begun <= 60:
                raise Timeout
            await is_answering.wait()
            return await super().run_async(request)

    async def main(store):
        def read(timeout):
            return store.aio.get("key", timeout=timeout)

        async def retry_hastily():
            for _ in range(1000):
                with pytest.raises(Timeout):
                    await read(60)

        first, hasty, patient = map(asyncio.create_task, [read(3600), retry_hastily(), read(3600)])
        await hasty
        is_answering.set()
        assert await asyncio.gather(first, patient) == [b"value"] * 2

    for made in group_in(tmp_path, "worker"):
        is_answering = asyncio.Event()
        monkeypatch.setattr(mapped_backend, "Attempts", SlowAttempts)
        asyncio.run(main(made.store))


@pytest.mark.system
def test_a_workers_read_that_is_out_of_time_does_not_ask_a_silent_holder_again(tmp_path, monkeypatch):
    class SilentAttempts(mapped_backend.Attempts):
        """Ends after its deadline, like a request to a stopped process."""

        async def run_async(self, request):
            asked.append(self)
            await asyncio.sleep(1.01)
            raise Timeout("the holder is stopped")

    async def main(store):
        for read in await start_reads(store, [1] * TASKS):
            with pytest.raises(Timeout):
                await read

    for made in group_in(tmp_path, "worker"):
        asked = []
        monkeypatch.setattr(mapped_backend, "Attempts", SilentAttempts)
        asyncio.run(main(made.store))
    assert len(asked) <= 4


def test_a_busy_store_keeps_its_asyncio_view_until_it_is_closed(tmp_path, monkeypatch, gc_disabled):
    monkeypatch.setattr(_keyvalue, "KEEP_AIO_AFTER", 3)
    with tenure.open(tmp_path, config=STABLE) as store:
        views = [weakref.ref(store.aio) for _ in range(4)]
        assert [view() is store.aio for view in views] == [False, False, True, True]
    assert views[-1]() is None


def test_awaited_get_is_an_ordinary_coroutine_function(tmp_path):
    with tenure.open(tmp_path, config=STABLE) as store:
        assert inspect.iscoroutinefunction(store.aio.get)
        assert inspect.iscoroutine(read := store.aio.get("key", b"default"))
        assert asyncio.run(read) == b"default"
        assert asyncio.run(mock.create_autospec(store.aio, **{"get.return_value": b"mock"}).get("key")) == b"mock"


def test_asyncio_view_of_a_busy_store_can_be_mocked_and_overridden(tmp_path, monkeypatch):
    class Overriding(tenure.Store):
        @property
        def aio(self):
            return super().aio

    monkeypatch.setattr(_keyvalue, "KEEP_AIO_AFTER", 1)
    assert mock.create_autospec(tenure.Store, instance=True).aio.get("key")
    with tenure.open(tmp_path, config=STABLE) as store:
        store.__class__ = Overriding
        assert store.aio is store.aio
        store.__class__ = tenure.Store
        with mock.patch.object(tenure.Store, "aio") as fake:
            assert store.aio is fake
