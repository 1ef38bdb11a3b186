"""Transactions have a single deadline, linear read costs on remote stores, and no leaked references."""

import asyncio
import contextlib
import random
import threading
import weakref

import pytest
from tests.harness.waiting import HANG_S, collect_garbage, wait_until_async

from tenure._api import checked_state
from tenure._remote import threads
from tenure.errors import Conflict, Timeout
from tenure.testing import Sandbox


@pytest.mark.parametrize("is_async", [False, True])
def test_transaction_timeout_applies_to_reads(connect, is_async):
    def read_for_ever(transaction):
        while True:
            transaction.get("k")

    store = connect()
    with pytest.raises(Timeout):
        asyncio.run(store.aio.run(read_for_ever, timeout=0.1)) if is_async else store.run(read_for_ever, timeout=0.1)


def test_transaction_timeout_applies_to_waiting_for_a_thread(connect, monkeypatch):
    async def compete(store):
        first = asyncio.create_task(store.run(lambda transaction: (begun.set(), ended.wait(HANG_S))[1]))
        await wait_until_async(begun.is_set)
        with pytest.raises(Timeout, match="other transactions"):
            await store.run(repr, timeout=0.01)
        ended.set()
        assert await first

    begun, ended = threading.Event(), threading.Event()
    monkeypatch.setattr(threads, "MAX_THREADS", 1)
    asyncio.run(compete(connect().aio))


def test_transaction_timeout_stops_conflict_retries_in_the_sandbox():
    def lose(transaction):
        transaction["copy"] = transaction.get("k", b"")
        store.increment("k")

    store = Sandbox().store
    with pytest.raises(Timeout):
        store.run(lose, timeout=0.02)
    with pytest.raises(Timeout):
        asyncio.run(store.aio.run(lose, timeout=0.02))


@pytest.mark.parametrize(("reads", "written"), [("keys", "n/0000x"), ("missing keys", "other"), ("ranges", "other")])
def test_read_request_size_does_not_grow_with_the_read_set(cluster, connect, reads, written):
    def measuring(command, timeout_s):
        sizes.append(len(command[1]))
        return query(command, timeout_s)

    store, keys, sizes = connect(), [f"n/{number:04}" for number in range(600)], []
    store.set_many(dict.fromkeys(keys, b"1"))
    query, store._backend.query = store._backend.query, measuring
    with store.transaction() as transaction:
        for number, key in enumerate(keys):
            if reads == "ranges":
                assert list(transaction.keys(key + "/")) == []
            else:
                assert transaction.get(key if reads == "keys" else key + "?") == (b"1" if reads == "keys" else None)
            if number % 20 == 0:
                cluster.leader.increment(written)
        transaction["sum"] = b""
    assert sum(sizes) < 200 * len(keys)  # the full read set would average over 2,000 bytes


def test_snapshot_reads_stay_consistent_with_a_summarized_read_set(cluster, connect, monkeypatch):
    monkeypatch.setattr(checked_state, "MAX_FULL_READ_SET", 1)
    store, chance, state = connect(), random.Random(1), {}
    keys = [b"%b/%d" % (prefix, number) for prefix in (b"a", b"b") for number in range(6)]
    for turn in range(60):
        instants, known, among = [dict(state)], {}, keys[: chance.choice((6, 12))]
        with contextlib.suppress(Conflict), store.snapshot() as snapshot:
            for step in range(12):
                key = chance.choice(among)
                seen = dict(snapshot.items(key)).get(key) if chance.random() < 0.2 else snapshot.get(key)
                instants = [one for one in instants if one.get(key) == seen]
                assert instants
                known[key] = seen
                if chance.random() < 0.3:
                    key = chance.choice(keys)
                    state[key] = chance.choice((None, b"%d.%d" % (turn, step)))
                    cluster.leader.set(key, state[key]) if state[key] else cluster.leader.delete(key)
                    if all(state.get(one) == value for one, value in known.items()):
                        instants.append(dict(state))


def test_contending_transactions_do_not_leak_the_event_loop():
    async def count(transaction):
        transaction.json["k"] = transaction.json.get("k", 0) + 1

    async def compete():
        await asyncio.gather(*(store.aio.run(count) for _ in range(4)))
        return weakref.ref(asyncio.get_running_loop())

    store = Sandbox().store
    loop = asyncio.run(compete())
    collect_garbage()
    assert (store["k"], loop()) == (b"4", None)
