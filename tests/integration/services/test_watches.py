"""All watches of a process share one reader, and each still gets exactly its own changes."""

import asyncio
import gc
import random
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from itertools import islice

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure._api import journals, watchers
from tenure.errors import Closed, Compacted, InvalidArgument, Timeout

from .programs import run_program


def test_one_step_may_time_out_and_the_watch_goes_on(store):
    with store.watch("a/") as changes:
        with pytest.raises(Timeout):
            changes.next(timedelta(seconds=0.01))
        store["a/1"] = b""
        assert changes.next(HANG_S).key == b"a/1"
    assert list(changes) == []
    with pytest.raises(Closed):
        changes.next()

    async def use():
        async with store.aio.watch("a/") as changes:
            with pytest.raises(Timeout):
                await changes.next(0.01)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(changes), 0.01)
            await store.aio.set("a/2", b"")
            assert (await anext(changes)).key == b"a/2"
        return [change async for change in changes]

    assert asyncio.run(use()) == []
    with pytest.raises(InvalidArgument, match=r"^after: "):
        store.watch(after="7")


def test_closing_or_dropping_the_last_watch_ends_the_reader(store):
    closed, dropped = store.watch("a/"), [store.watch("b/")]
    dropped.append(dropped)
    wait_until(lambda: closed._subscription.watchers and dropped[0]._subscription.watchers, "both are live")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(list, closed)
        wait_until(lambda: closed._subscription.bell._wakers, "the thread waits")
        closed.close()
        assert waiting.result(HANG_S) == []
    dropped = None
    gc.collect()
    wait_until(lambda: store._backend not in watchers.everyone(), "the reader ends")


def test_watches_that_join_at_any_cursor_and_fill_their_queues_miss_nothing(store, monkeypatch):
    monkeypatch.setattr(watchers, "QUEUE_BYTES", 2000)
    chance, written, watches = random.Random(1), [], []
    versions = [store.snapshot().version]
    for number in range(60):
        keys = ["".join(chance.choices("ab", k=3)) + f"/{number}/{part}" for part in range(3)]
        store.set_many(dict.fromkeys(keys, b""))
        written.append(keys)
        versions.append(store.snapshot().version)
        if number % 3 == 0:
            prefix, since = "".join(chance.choices("ab", k=chance.randrange(4))), chance.randrange(len(versions))
            watches.append((prefix, since, store.watch(prefix, after=versions[since])))
    for prefix, since, changes in watches:
        expected = [key.encode() for keys in written[since:] for key in keys if key.startswith(prefix)]
        assert [change.key for change in islice(changes, len(expected))] == expected
        with pytest.raises(Timeout):
            changes.next(0)


def test_large_writes_end_only_the_watches_of_their_keys(store):
    before, concerned, behind = store.watch("a/"), store.watch("m/large"), store.watch("z/")
    wait_until(lambda: all(one._subscription.watchers for one in (before, concerned, behind)), "all are live")
    store["m/large"] = bytes(5 << 20)
    for _ in range(10):  # more than the journal holds
        store["n/other"] = bytes(500_000)
    store.set_many({"a/flag": b"", "z/flag": b""})
    assert (before.next(HANG_S).key, behind.next(HANG_S).key) == (b"a/flag", b"z/flag")
    with pytest.raises(Compacted):
        concerned.next(HANG_S)


def test_a_watch_on_a_removed_member_raises():
    with LocalCluster(3) as cluster:
        leader, follower = cluster.leader, cluster.followers[0]
        changes = follower.watch()
        leader.engine.remove(follower.engine.member_id)
        with pytest.raises(Closed, match="was removed from its group"):
            changes.next(HANG_S)


def test_a_forked_child_continues_a_watch(addresses):
    program = """
        changes = store.watch("a/")
        store.set_many({"a/1": b"", "a/2": b""})
        assert next(changes).key == b"a/1"
        if os.fork():
            assert os.wait()[1] == 0
        else:
            store["a/3"] = b""
        assert [next(changes).key, next(changes).key] == [b"a/2", b"a/3"]
    """
    run_program(addresses, program)


def test_a_small_write_is_not_lost_for_sharing_its_log_entry_with_a_large_one(store):
    def write_large():
        for _ in range(12):
            store["large"] = bytes(3 << 20)

    with store.watch("small") as changes, ThreadPoolExecutor(4) as pool:
        large = pool.submit(write_large)
        count = 0
        while not large.done():
            list(pool.map(store.increment, ["small"] * 6))
            assert [changes.next(HANG_S).json for _ in range(6)] == list(range(count + 1, count + 7))
            count += 6
        large.result()


def test_a_watch_of_quiet_keys_outlasts_a_restart_from_a_snapshot(tmp_path, monkeypatch):
    monkeypatch.setattr(journals, "WAIT_S", 60)  # so that no poll ends by itself
    address = free_addresses([1])[1]
    with tenure.connect(address, timeout=HANG_S) as store:
        with tenure.open(tmp_path, redis=address, config=STABLE) as member:
            changes = store.watch("quiet/")
            member["quiet/flag"] = b"first"
            assert changes.next(HANG_S).value == b"first"
            common = wait_until(lambda: changes._subscription.watchers, "the watch is live")
            member.increment("busy")
            version = member.snapshot().version
            member.engine.take_snapshot()
            wait_until(lambda: common.handed_out[0] >= version, "its cursor reaches the snapshot")
        with tenure.open(tmp_path, redis=address, config=STABLE) as member:
            member["quiet/flag"] = b"second"
            assert changes.next(HANG_S).value == b"second"
