"""All watches of a process share one reader, and each still gets exactly its own changes."""

import asyncio
import logging
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from itertools import islice

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, collect_garbage, wait_until

import tenure
from tenure._api import problems
from tenure._api.watching import journals, watchers
from tenure._process.background import background
from tenure.coordinator import Coordinator
from tenure.errors import Closed, Compacted, InvalidArgument, Timeout

from .programs import run_program


def test_watch_is_usable_after_next_times_out(store):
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
        wait_until(lambda: closed._subscription.notifier._wakers, "the thread waits")
        closed.close()
        assert waiting.result(HANG_S) == []
    dropped = None
    collect_garbage()
    wait_until(lambda: store._backend not in watchers.watchers_by_backend(), "the reader ends")


def test_watches_miss_no_change_from_any_cursor_even_with_full_queues(store, monkeypatch):
    monkeypatch.setattr(watchers, "MAX_QUEUE_BYTES", 2000)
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


def test_oversized_write_raises_compacted_only_in_matching_watches(store):
    before, concerned, behind = store.watch("a/"), store.watch("m/large"), store.watch("z/")
    wait_until(lambda: all(one._subscription.watchers for one in (before, concerned, behind)), "all are live")
    store["m/large"] = bytes(5 << 20)
    for _ in range(10):  # more than the journal holds
        store["n/other"] = bytes(500_000)
    store.set_many({"a/flag": b"", "z/flag": b""})
    assert (before.next(HANG_S).key, behind.next(HANG_S).key) == (b"a/flag", b"z/flag")
    with pytest.raises(Compacted):
        concerned.next(HANG_S)


@pytest.fixture(params=["open", "shared"])
def replica(request, tmp_path, monkeypatch):
    """A local store whose change reader never polls, so it runs only when woken."""
    monkeypatch.setattr(journals, "STOP_CHECK_INTERVAL_S", 10 * HANG_S)
    with tenure.open(tmp_path / "data", shared=request.param == "shared", config=STABLE) as opened:
        yield opened


def live(changes):
    own = changes._subscription  # may stay paused until `has_news` is called
    common = wait_until(lambda: (own.has_news(), own.watchers)[1], "the watch is live")
    wait_until(lambda: common._sleep._waiting, "the reader sleeps")
    return changes


def test_unrelated_writes_do_not_wake_the_reader(replica, monkeypatch):
    reads, read = [], journals.ChangeReader._read
    with live(replica.watch("a/")), live(replica.watch("z/")) as changes:
        monkeypatch.setattr(journals.ChangeReader, "_read", lambda *given: reads.append(given[0]) or read(*given))
        for _ in range(200):
            replica.increment("m/other")
        replica["z/flag"] = b""
        assert changes.next(HANG_S).key == b"z/flag"
        # Stores that other tests share have readers too.
        assert 1 <= sum(reader._backend is replica._backend for reader in reads) <= 4


def test_short_lived_watches_miss_no_wakeup_under_concurrent_writes(replica):
    is_over = threading.Event()

    def write():
        while not is_over.is_set():
            replica.increment("m/count")

    with replica.watch("m/") as steady, ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            for number in range(100):
                key = b"%c/%d" % (b"az"[number % 2], number % 7)
                with replica.watch(key) as changes:
                    if number % 3:
                        live(changes)
                    replica[key] = b"%d" % number
                    assert changes.next(HANG_S).json == number
        finally:
            is_over.set()
        writing.result()
        count = int(replica["m/count"])
        assert [steady.next(HANG_S).json for _ in range(count)] == list(range(1, count + 1))


def test_closing_a_watch_does_not_unsubscribe_another_store_on_the_same_member(tmp_path, monkeypatch):
    monkeypatch.setattr(journals, "STOP_CHECK_INTERVAL_S", 10 * HANG_S)
    with tenure.open(tmp_path, config=STABLE) as store:
        other = Coordinator(store.engine, close_engine=False).kv
        with live(store.watch("a/")) as changes:
            live(other.watch("a/")).close()
            wait_until(
                lambda: len(watchers.watchers_by_backend().keys() & {*other._groups.backends}) == 0, "the other ends"
            )
            store["a/flag"] = b""
            assert changes.next(HANG_S).key == b"a/flag"


def test_idle_reader_handles_queue_overflow_and_compaction(replica, monkeypatch):
    monkeypatch.setattr(watchers, "MAX_QUEUE_BYTES", 2000)
    with live(replica.watch("a/")) as changes:
        for _ in range(30):
            replica.increment("a/count")
        wait_until(lambda: changes._subscription.watchers is None, "the watch is paused")
        assert [changes.next(HANG_S).json for _ in range(30)] == list(range(1, 31))
        with pytest.raises(Timeout):
            changes.next(0)
        live(changes)
        replica["a/large"] = bytes(3 << 20)
        with pytest.raises(Compacted):
            changes.next(HANG_S)


def test_spurious_wakeups_from_a_busy_key_are_rate_limited(replica, monkeypatch):
    pauses, shared = [], "x" * 70  # the filter compares only the start of a prefix
    monkeypatch.setattr(journals, "WAKEUP_THROTTLE_S", HANG_S)
    monkeypatch.setattr(journals, "sleep", pauses.append)
    with live(replica.watch(shared + "watched")) as changes:
        wait_until(lambda: replica.increment(shared + "other") and pauses, "the reader pauses")
        replica[shared + "watched"] = b"on"
        assert changes.next(HANG_S).value == b"on"


def test_helper_thread_takes_over_only_while_background_loop_is_idle():
    owner, outcomes = background(), []

    def finaliser():
        with pytest.raises(RuntimeError, match="a finaliser cannot wait"):
            owner.run(lambda: asyncio.sleep(0))
        return True

    async def work():
        helper = threading.Thread(target=lambda: outcomes.append(owner.call_exclusively(finaliser)))
        helper.start()
        helper.join()
        while outcomes[-1] is None:
            outcomes.append(await owner.aside(owner.call_exclusively, finaliser))

    owner.run(work, HANG_S)
    assert (outcomes[0], outcomes[-1]) == (None, True)


def test_helper_thread_does_not_take_over_between_task_steps():
    owner, outcomes = background(), []

    async def work():
        helper = threading.Thread(target=lambda: outcomes.append(owner.call_exclusively(lambda: True)))
        helper.start()
        while helper.is_alive():  # noqa: ASYNC110 - the loop must never sleep
            await asyncio.sleep(0)

    for _ in range(5):
        owner.run(work, HANG_S)
    assert outcomes == [None] * 5


def test_helper_thread_yields_to_a_waiting_background_thread():
    owner = background()

    def until_the_thread_waits(ran):
        owner.post(ran.append, True)
        return wait_until(owner._priority_lock.locked, "the thread waits for its turn")

    def helper():
        ran = []
        wait_until(lambda: owner.call_exclusively(until_the_thread_waits, ran), "the helper stands in")
        return owner.call_exclusively(lambda: bool(ran))

    outcomes = [owner.run(lambda: owner.aside(helper), HANG_S) for _ in range(20)]
    assert outcomes.count(False) <= 3  # a timer may have woken the thread just before the post


def test_finalizer_can_log_on_a_helper_thread(caplog):
    owner = background()

    def finaliser():
        problems.log(logging.getLogger("tenure.test"), logging.WARNING, "from a finaliser")
        return True

    wait_until(
        lambda: owner.run(lambda: owner.aside(owner.call_exclusively, finaliser), HANG_S), "the helper stands in"
    )
    wait_until(lambda: "from a finaliser" in caplog.messages, "the record is written")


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


def test_watch_sees_small_write_batched_with_an_oversized_one(store):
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


def test_watch_on_idle_keys_survives_a_restart_from_a_snapshot(tmp_path, monkeypatch):
    monkeypatch.setattr(journals, "LONG_POLL_TIMEOUT_S", 60)  # keep polls from timing out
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
            wait_until(lambda: common.delivered_position[0] >= version, "its cursor reaches the snapshot")
        with tenure.open(tmp_path, redis=address, config=STABLE) as member:
            member["quiet/flag"] = b"second"
            assert changes.next(HANG_S).value == b"second"
