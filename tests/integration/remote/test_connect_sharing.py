"""With `tenure.connect`, tasks, lock waiters and watchers share a few connections and need no extra threads."""

import asyncio
import contextlib
import gc
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import pytest
import uvloop
from hypothesis import given
from hypothesis import strategies as st
from tests.harness.proxy import port_of
from tests.harness.resp_proxy import RespProxy
from tests.harness.speed import took_less
from tests.harness.store_calls import RENEWED_TTL_S
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, collect_garbage, wait_until

import tenure
from tenure._api.watching.coarsening import MAX_PREFIXES, coarsen_prefixes
from tenure._remote.protocol import Push, ReplyParser
from tenure._store import locks
from tenure.errors import Overloaded, StoreFull, Timeout, Unauthorized


@pytest.fixture
def member(tmp_path):
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as store:
        store["k"] = b"v"
        yield store


@pytest.fixture
def client(member):
    with tenure.connect(member.engine.redis_address, timeout=HANG_S) as connected:
        yield connected


@pytest.fixture
def gateway(member):
    with RespProxy(port_of(member.engine.redis_address)) as made:
        yield made


def waiting(member):
    return member.engine._core.gauges()["waiting"]


def clients(member):
    """Count the member's connections, excluding the one used to ask."""
    with tenure.connect(member.engine.redis_address, timeout=HANG_S) as asking:
        return asking._backend.query([b"CLIENT", b"LIST"], None).count(b"\n") - 1


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run])
def test_tasks_share_sockets_that_close_with_their_event_loop(member, client, run):
    async def use(turn):
        threads = threading.active_count()
        counts = await asyncio.gather(*(client.aio.increment(f"n{number}", number) for number in range(1500)))
        assert counts == [number * turn for number in range(1500)]
        values = await asyncio.gather(*(client.aio.get(f"n{number}") for number in range(1500)))
        assert values == [b"%d" % count for count in counts]
        assert threading.active_count() <= threads
        assert clients(member) <= 4  # may still include the previous loop's connections

    gc.disable()
    try:
        for turn in (1, 2, 3):
            run(use(turn))
        wait_until(lambda: clients(member) == 0)
    finally:
        gc.enable()


def test_cancelled_call_does_not_disturb_other_replies(member, client):
    member.set_many({f"{number}": b"%d" % number for number in range(200)})

    async def use():
        await client.aio.get("k")
        tasks = [asyncio.create_task(client.aio.get(f"{number}")) for number in range(200)]
        for some in (tasks[::4], tasks[2::4]):  # cancel before and after the requests are sent
            await asyncio.sleep(0)
            for task in some:
                task.cancel()
        assert await asyncio.gather(*tasks[1::2]) == [b"%d" % number for number in range(1, 200, 2)]

    asyncio.run(use())


def test_closed_or_garbage_collected_store_closes_its_asyncio_sockets(member):
    async def use():
        for closes in (True, False):
            store = tenure.connect(member.engine.redis_address, timeout=HANG_S)
            assert await store.aio.get("k") == b"v"
            if closes:
                store.close()
            del store
            collect_garbage()
            await asyncio.to_thread(wait_until, lambda: clients(member) == 0)

    asyncio.run(use())


def test_async_listing_supports_ranges_limits_and_reverse_order(member, client):
    pairs = [(b"n/%04d" % number, b"%d" % number) for number in range(2500)]
    member.set_many(dict(pairs))

    async def listed(**options):
        return [pair async for pair in client.aio.items("n/", **options)]

    assert asyncio.run(listed()) == pairs
    assert asyncio.run(listed(reverse=True, limit=1200)) == pairs[::-1][:1200]
    assert asyncio.run(listed(start="n/0007", stop="n/0010")) == pairs[7:10]
    assert asyncio.run(listed(limit=0)) == []


def test_wrong_password_raises_unauthorized_in_asyncio(tmp_path):
    with (
        tenure.open(tmp_path, redis="127.0.0.1:0", redis_password="right", config=STABLE) as member,
        tenure.connect(member.engine.redis_address, password="wrong", timeout=HANG_S) as client,
        pytest.raises(Unauthorized),
    ):
        asyncio.run(client.aio.get("k"))


def test_tasks_acquire_a_lock_in_fifo_order_without_blocking_other_locks(member, client):
    order = []

    async def take(name, number):
        async with client.aio.lock(name):
            order.append(number)

    async def use():
        with member.lock("popular"):
            tasks = [asyncio.create_task(take("popular", number)) for number in range(1000)]
            await asyncio.to_thread(wait_until, lambda: waiting(member) == 1000)
            await take("free", -1)
            assert clients(member) <= 5
            for task in tasks[50:]:
                task.cancel()
            await asyncio.wait(tasks[50:])
            await asyncio.to_thread(wait_until, lambda: waiting(member) == 50)
        await asyncio.gather(*tasks[:50])

    asyncio.run(use())
    assert order == list(range(-1, 50))


def test_threads_acquire_a_lock_in_fifo_order(member, gateway):
    order, name = [], "popular" * 40

    def take(number):
        with store.lock(name):
            order.append(number)

    with ThreadPoolExecutor(30) as pool, tenure.connect(gateway.address, timeout=HANG_S) as store:
        with member.lock(name):
            for number in range(30):
                pool.submit(take, number)
                wait_until(lambda: waiting(member) == number + 1)  # noqa: B023
            assert len(gateway.connections) == 2
        pool.shutdown()
    assert order == list(range(30))


def test_uncontended_lock_uses_two_commands_on_one_connection(gateway):
    with tenure.connect(gateway.address, timeout=HANG_S) as store, store.lock("free"):
        pass
    assert gateway.commands == [b"HELLO", b"TENURE.TAKE", b"TENURE.CALL"]


def test_lock_granted_to_a_cancelled_request_is_released(member, gateway):
    async def use(backend):
        await backend.send_async(locks.encode(locks.ACQUIRE, b"other", 1, 60_000, 0), None)
        gateway.replies.delay_s = 0.1
        task = asyncio.create_task(backend.send_async(locks.encode(locks.ACQUIRE, b"late", 2, 3_600_000, 5000), None))
        await asyncio.to_thread(wait_until, lambda: member.lock("late").owner())
        task.cancel()
        await asyncio.wait([task])
        if task.cancelled():  # the reply may have won the race
            await asyncio.to_thread(wait_until, lambda: not member.lock("late").owner())

    with tenure.connect(gateway.address, timeout=HANG_S) as store:
        asyncio.run(use(store._backend))


def test_connection_count_is_bounded_during_an_outage(gateway):
    def get(_):
        with pytest.raises(Timeout):
            store.get("k", timeout=2)

    def count_sockets():
        """Return None if a call may have timed out and closed its socket before the count."""
        began, before = time.monotonic(), len(gateway.connections)
        failing = pool.map(get, range(200))
        time.sleep(0.6)
        count = len(gateway.connections) - before
        is_in_time = time.monotonic() < began + 2
        list(failing)
        return count if is_in_time else None

    with tenure.connect(gateway.address, timeout=HANG_S) as store, ThreadPoolExecutor(200) as pool:
        gateway.is_stopped = True
        assert wait_until(count_sockets) <= 70
        gateway.is_stopped = False
        gateway.hang_up()
        gateway.replies.delay_s = 0.02
        assert list(pool.map(store.get, ["k"] * 200)) == [b"v"] * 200


@pytest.mark.speed
def test_idle_watcher_does_not_poll_and_sees_changes_promptly(member, gateway):
    def commands_during_other_writes():
        before = len(gateway.commands)
        for number in range(20):
            member["unrelated"] = b"%d" % number
            time.sleep(0.01)
        return len(gateway.commands) - before

    with tenure.connect(gateway.address, timeout=HANG_S) as store, contextlib.closing(store.watch("flag")) as watching:
        member["flag"] = b"1"
        assert next(watching).value == b"1"
        wait_until(lambda: commands_during_other_writes() <= 1)  # the watcher may still be starting
        member["flag"] = b"2"
        began = time.monotonic()
        assert next(watching).value == b"2"
        took_less(time.monotonic() - began, 0.1)


def test_call_fails_at_once_if_the_member_lacks_memory_for_it(member, gateway):
    with tenure.connect(gateway.address, timeout=HANG_S) as store:
        gateway.lacks_memory = lambda name: name == b"TENURE.CALL"
        with pytest.raises(Overloaded, match="lacked the memory") as raised:
            store.increment("n")
        assert (raised.value.limit, isinstance(raised.value, StoreFull)) == ("memory", False)
        assert gateway.commands.count(b"TENURE.CALL") == 1


def test_watcher_asks_repeatedly_if_the_member_cannot_watch_more_prefixes(member, gateway):
    gateway.lacks_memory = lambda name: name == b"TENURE.POLL"
    with tenure.connect(gateway.address, timeout=HANG_S) as store, contextlib.closing(store.watch("flag")) as watching:
        wait_until(lambda: b"TENURE.POLL" in gateway.commands)
        member["flag"] = b"1"
        assert watching.next(timeout=HANG_S).value == b"1"


def test_a_client_with_many_watches_stops_receiving_its_neighbours_writes(member, client, monkeypatch):
    received, changes_async = [], client._backend.changes_async

    async def noting(*arguments):
        page = await changes_async(*arguments)
        received.extend(change.key for change in page.changes)
        return page

    def write(number):
        """Write to a watched key, and wait until that and every earlier change has been delivered."""
        member[b"user/%d/inbox" % number] = b""
        assert watches[number // 2].next(HANG_S).key == b"user/%d/inbox" % number

    monkeypatch.setattr(client._backend, "changes_async", noting)
    with contextlib.ExitStack() as stack:
        watches = [stack.enter_context(client.watch(b"user/%d/" % number)) for number in range(0, 2000, 2)]

        def is_exact():
            received.clear()
            for number in range(1001, 1041, 2):
                member[b"user/%d/inbox" % number] = b""
                write(number + 1)
            return received == [b"user/%d/inbox" % number for number in range(1002, 1042, 2)]

        wait_until(is_exact, "only watched keys arrive")  # each watch first catches up by itself
        assert is_exact()


FORKED = f"""
import asyncio, os, sys
import tenure

def sockets():
    return {{os.readlink(entry.path) for entry in os.scandir("/proc/self/fd")}}

store, loop = tenure.connect(sys.argv[1], timeout={HANG_S}), asyncio.new_event_loop()
before = sockets()
assert loop.run_until_complete(store.aio.increment("n")) == 1
ours = {{one for one in sockets() - before if one.startswith("socket")}}
if os.fork() == 0:
    assert asyncio.run(store.aio.increment("n")) == 2
    os._exit(bool(ours & sockets()))
assert os.wait()[1] == 0
assert loop.run_until_complete(store.aio.increment("n")) == 3
assert len(ours) == 1 and ours <= sockets()
loop.close()
assert not ours & sockets()
"""
PATCHED = f"""
from gevent import monkey
monkey.patch_all()
import sys, gevent, tenure

def take(number):
    with store.lock("popular", ttl={RENEWED_TTL_S}) as lock:
        if number == 0:
            gevent.sleep(0.1)
            monkey.get_original("time", "sleep")({RENEWED_TTL_S})  # the hub does not run
        assert not lock.lost.is_set()
        return store.increment("n")

with tenure.connect(sys.argv[1].replace("127.0.0.1", "localhost"), timeout={HANG_S}) as store:
    assert sorted(one.get() for one in [gevent.spawn(take, number) for number in range(20)]) == list(range(1, 21))
"""


@pytest.mark.parametrize("program", [FORKED, PATCHED], ids=["fork", "gevent"])
def test_client_works_after_fork_and_under_gevent(member, program):
    command = [sys.executable, "-W", "error::ResourceWarning", "-c", program, member.engine.redis_address]
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ, timeout=HANG_S, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@given(st.lists(st.integers(0, 90), max_size=12))
def test_reply_parser_handles_arbitrary_chunk_boundaries(cuts):
    data = b"*3\r\n$4\r\na\r\nb\r\n*2\r\n_\r\n*0\r\n:-7\r\n>2\r\n:1\r\n*1\r\n_\r\n"
    data += b"$0\r\n\r\n=6\r\ntxt:hi\r\n%1\r\n+a\r\n$-1\r\n_\r\n"
    parser, ends = ReplyParser(), [0, *sorted(cuts), len(data)]
    replies = [reply for at, end in pairwise(ends) for reply in parser.feed(data[at:end])]
    assert replies == [[b"a\r\nb", [None, []], -7], [1, [None]], b"", b"hi", [b"a", None], None]
    assert [type(reply) is Push for reply in replies] == [False, True, False, False, False, False]


@pytest.mark.parametrize(
    "prefixes",
    [
        {b"a", b"ab", b"b" * 300, b"b" * 301 + b"c"},
        {b"room:%d:" % number for number in range(5000)},
        {bytes([first, second]) for first in range(256) for second in (0, 1)},
    ],
)
def test_coarsened_prefixes_are_bounded_and_cover_every_input(prefixes):
    few = coarsen_prefixes(frozenset(prefixes))
    assert few == sorted(few)
    assert len(few) <= MAX_PREFIXES
    assert all(0 < len(one) <= 256 for one in few)
    assert all(sum(map(prefix.startswith, few)) == 1 for prefix in prefixes)
