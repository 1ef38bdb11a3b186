"""A store must not keep alive an event loop that the program dropped without closing it."""

import asyncio
import dataclasses
import gc
import socket
import subprocess
import sys
import sysconfig
import weakref

import pytest
from tests.harness.timing import STABLE
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, collect_garbage, wait_until
from tests.integration.store.ways import WAYS, empty_memory

import tenure
from tenure._shared.channels import AsyncChannel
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


def test_dropped_loop_is_freed_after_reads_and_writes(store):
    async def request():
        assert await store.aio.increment("visits") == int(await store.aio.get("visits"))
        await store.aio.run(lambda transaction: transaction.set("seen", b"1"))

    check_that_its_loop_is_freed(request)


def test_dropped_loop_is_freed_after_locks_limits_and_cached_calls(store):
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


def test_dropped_loop_is_freed_after_registering_a_settings_callback():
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


def test_dropped_loop_is_freed_after_calls_to_a_replicated_class(tmp_path):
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


class Session:
    """Owns an event loop, and runs `request` on it on creation and again when finalized."""

    def __init__(self, request):
        self.cycle, self.request, self.loop = self, request, asyncio.new_event_loop()
        self.loop.run_until_complete(request())

    def __del__(self):
        self.loop.run_until_complete(self.request())
        self.loop.close()


@pytest.mark.skipif(bool(sysconfig.get_config_var("Py_GIL_DISABLED")), reason="the loop may be finalized first")
@pytest.mark.parametrize("shared", [False, True], ids=["own", "shared"])
def test_finalizer_can_write_on_a_loop_being_collected(tmp_path, shared):
    async def request():
        counts.append(await store.aio.increment("sessions"))

    counts = []
    with tenure.open(tmp_path, shared=shared, config=STABLE) as store:
        gc.disable()  # an earlier collection could change the order of the finalizers
        try:
            for _ in range(3):
                collect_garbage()
                Session(request)
            collect_garbage()
        finally:
            gc.enable()
    assert counts == [1, 2, 3, 4, 5, 6]


def test_a_collected_channel_leaves_no_closed_descriptor_in_its_loop():
    """Otherwise the loop would ignore the next socket that reuses the descriptor."""

    class SurvivingLoop(asyncio.SelectorEventLoop):
        def __del__(self):
            survivors.append(self)

    async def connect():
        AsyncChannel(near)
        loop = asyncio.get_running_loop()
        return loop._ssock, loop._csock

    survivors = []
    near, far = socket.socketpair()
    number = near.fileno()
    wakeup_reader, wakeup_writer = SurvivingLoop().run_until_complete(connect())
    with far, wakeup_reader, wakeup_writer:
        wait_until(lambda: collect_garbage() or survivors, "the loop is finalized")
        assert near.fileno() == -1
        assert not survivors[0].remove_reader(number)
        survivors[0].close()


FORKING_PROGRAM = """
import asyncio, contextlib, dataclasses, gc, os, sys, weakref
from concurrent.futures import ThreadPoolExecutor
import tenure
from tests.harness.timing import STABLE
from tests.harness.waiting import collect_garbage, wait_until

folder, kind, use = sys.argv[1:]
store = member = tenure.open(folder, shared=kind == "shared", redis="127.0.0.1:0", config=STABLE)
if kind == "connection":
    store = tenure.connect(member.engine.redis_address, timeout=STABLE.call_timeout_s)
flags = store.settings("flags/", dataclasses.make_dataclass("Flags", [("beta", bool, False)]))

async def write():
    await store.aio.increment("visits")

async def watch():
    async with store.aio.watch("visits") as changes:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(anext(changes), 0.1)

async def add_callback():
    tenure.feed_of(flags).on_change(print)

def serve():
    asyncio.set_event_loop(loop := asyncio.new_event_loop())
    loop.run_until_complete(globals()[use]())
    return weakref.ref(loop)

def can_be_woken(loop):
    loop.call_soon_threadsafe(int)
    return loop._ssock.fileno() in [key.fd for key, _ in loop._selector.select(0)]

thread = ThreadPoolExecutor(1)
find_loop = thread.submit(serve).result()
for leave in (os._exit, sys.exit):
    if (child := os.fork()) == 0:
        gc.collect()
        leave(0)
    assert os.waitpid(child, 0)[1] == 0
    assert can_be_woken(find_loop()), leave
thread.shutdown()
wait_until(lambda: collect_garbage() or find_loop() is None, "the parent frees the loop")
store.close()
member.close()
"""


@pytest.mark.parametrize(
    ("kind", "use"),
    [("own", "write"), ("shared", "write"), ("connection", "write"), ("own", "watch"), ("own", "add_callback")],
)
def test_a_forked_child_does_not_close_the_loop_of_another_thread(tmp_path, kind, use):
    command = [sys.executable, "-c", FORKING_PROGRAM, tmp_path, kind, use]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=3 * HANG_S, check=False)
    assert result.returncode == 0, result.stderr
