"""Attached processes read the member's shared memory, and remap it after a takeover."""

import asyncio
import contextlib
import math
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.ports import free_addresses
from tests.harness.timing import FAILOVER
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import OPEN

import tenure
from tenure._shared.socket_backend import SocketBackend
from tenure.errors import Closed

MAPPED_STORES = "{line.split()[4] for line in open('/proc/self/maps') if 'tenure-store' in line} or None"
GEVENT_WATCHER = """
from gevent import monkey, spawn_later; monkey.patch_all()
import sys, tenure
with tenure.open(sys.argv[1], shared=sys.argv[2] == "True") as store:
    changes = store.watch()
    writer = spawn_later(0.05, store.set, "k", b"v")
    assert next(changes).value == b"v"
    writer.get()
"""


def every_read(store):
    async def awaited():
        aio = store.aio
        return await aio.get("k"), await aio.get_many(["k"]), await aio.ttl("k"), (await aio.snapshot()).get("k")

    found = store.get("k"), store.get_many(iter(["k"])), store.ttl("k"), store.snapshot().get("k")
    assert asyncio.run(awaited()) == found
    return found


def test_a11_leader_and_follower_read_acknowledged_writes_from_memory(directory, monkeypatch):
    monkeypatch.setattr(SocketBackend, "query", None)
    monkeypatch.setattr(SocketBackend, "query_async", None)
    group = {"cluster": "c", "members": free_addresses([1, 2]), "config": FAILOVER}
    with contextlib.ExitStack() as stack:
        stores = [
            stack.enter_context(tenure.open(directory / str(id), member_id=id, shared=True, **group)) for id in (1, 2)
        ]
        for number in range(60):
            stores[number % 2]["k"] = value = b"%d" % number
            assert every_read(stores[1 - number % 2]) == (value, [value], math.inf, value)


def test_an_expired_key_is_gone_for_every_read(store):
    for read in (store.get, lambda key: store.snapshot().get(key)):
        store.set("k", b"v", px=20)
        while read("k") is not None:  # spin, to see the expiry before the leader removes the key
            pass
        assert every_read(store) == (None, [None], None, None)


def test_closing_one_store_ends_only_its_own_reads_and_watchers(store, directory):
    store["k"] = b"v"
    with ThreadPoolExecutor() as pool, tenure.open(directory, shared=True) as other:
        waiting = pool.submit(next, changes := other.watch())
        wait_until(lambda: changes._subscription.notifier._wakers, "the thread waits")
        wait_until(lambda: other.get("k") == other._get_now("k", None, None))
    assert isinstance(waiting.exception(), Closed)
    with pytest.raises(Closed):
        other.get("k")
    assert store["k"] == b"v"


@pytest.mark.parametrize("end", ["kill", "finish"])
def test_snapshots_and_watchers_outlive_the_holder(holder, store, end):
    async def run():
        store["k"] = b"0"
        then = store.snapshot()
        late, prompt = store.watch(), store.aio.watch(after=then.version)
        store["k"] = b"1"
        assert (await anext(prompt)).value == b"1"
        waiting = asyncio.ensure_future(anext(prompt))
        await asyncio.to_thread(getattr(holder, end))
        await store.aio.set("k", b"2")
        assert (await asyncio.wait_for(waiting, HANG_S)).value == b"2"
        assert [next(late).value, next(late).value] == [b"1", b"2"]
        assert (then["k"], store["k"]) == (b"0", b"2")

    asyncio.run(run())


def test_a_watcher_gives_up_when_no_process_takes_over(holder, store):
    changes = store.watch()
    store._backend.link().handshake["call_timeout_s"] = 0.1
    holder.do("store._backend.link()._holder.tenant.engine.close()")  # the member stops but its process stays alive
    with pytest.raises(Closed, match="no process has taken over"):
        next(changes)


def test_idle_process_unmaps_the_memory_of_a_dead_holder(holder, worker):
    idle = worker()
    idle.do(f"{OPEN}; store.get('k')")
    (former,) = idle.do(MAPPED_STORES)
    holder.kill()
    wait_until(lambda: former not in (idle.do(MAPPED_STORES) or {former}))


@pytest.mark.parametrize("differs", ["_store.views.compiled.LAYOUT", "_shared.attachment.__version__"])
def test_a10_mismatched_build_falls_back_to_the_socket_and_warns_once(holder, directory, monkeypatch, caplog, differs):
    monkeypatch.setattr(f"tenure.{differs}", 0)
    with tenure.open(directory, shared=True) as store:
        changes = store.watch()
        store["k"] = b"v"
        assert every_read(store) == (b"v", [b"v"], math.inf, b"v")
        assert next(changes)[:2] == (b"k", b"v")
    assert caplog.text.count("another build") == 1


@pytest.mark.parametrize("shared", [True, False])
def test_a_watcher_lets_other_greenlets_run(directory, shared):
    pytest.importorskip("gevent")
    subprocess.run([sys.executable, "-c", GEVENT_WATCHER, directory, str(shared)], check=True, timeout=HANG_S)
