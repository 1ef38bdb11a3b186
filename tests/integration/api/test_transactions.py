"""Transactions, snapshots and listings over three real members, from the leader and from followers."""

import asyncio
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.local_cluster import LocalCluster
from tests.harness.speed import took_less
from tests.harness.waiting import HANG_S, wait_until

from tenure.adapters.space import StoreSpace
from tenure.errors import Closed, Conflict, InvalidArgument, OutcomeUnknown, Timeout


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3) as running:
        yield running


@pytest.fixture(params=["leader", "follower"])
def store(cluster, request):
    """An empty store on the leader or a follower."""
    chosen = cluster.leader if request.param == "leader" else cluster.followers[0]
    chosen.delete(*(key for key, _ in chosen.items()))
    return chosen


# --------------------------------------------------------------------------------------------- listings and snapshots


def test_listing_supports_prefix_bounds_reverse_and_limit(store):
    store.set_many({f"flags/{name}": name.encode() for name in "abcde"} | {"flags0": b"", "flag": b""})
    names = [b"flags/" + name.encode() for name in "abcde"]
    assert [key for key, _ in store.items("flags/")] == names
    assert [key for key, _ in store.items(b"flags/", reverse=True, limit=2)] == names[:2:-1]
    assert list(store.items("flags/", start="flags/b", stop="flags/d")) == [(b"flags/b", b"b"), (b"flags/c", b"c")]
    assert len(list(store.items())) == 7
    assert [key for key, _ in store.items(start="flags/d")] == [b"flags/d", b"flags/e", b"flags0"]
    store.set(b"\xff\xff1", b"")
    assert [key for key, _ in store.items(b"\xff")] == [b"\xff\xff1"]


def test_listings_and_snapshots_are_isolated_from_later_writes(store):
    store.set_many({b"%04d" % number: b"old" for number in range(3000)})
    listing = store.items()
    with store.snapshot() as then:
        first = next(listing)
        store.set_many({b"%04d" % number: b"new" for number in range(0, 3000, 7)})
        store.delete(b"0001", b"2999")
        assert [first, *listing] == list(then.items()) == [(b"%04d" % number, b"old") for number in range(3000)]
        assert then["0001"] == b"old"
        assert "3000" not in then
        assert then.version < store.snapshot().version
    with pytest.raises(Closed):
        then.get("0001")
    assert store.get(b"0001") is None


def test_expired_keys_are_not_listed(store):
    store.set("lasts", b"")
    began = time.monotonic()
    store.set("short", b"", px=100)
    while len(list(store.items())) == 2:
        assert time.monotonic() < began + HANG_S
    assert time.monotonic() > began + 0.09
    assert store.get("short") is None
    store.set("short", b"")  # otherwise its removal raises the version during a later test


# ----------------------------------------------------------------------------------------------------- transactions


def transact(store, work):
    """Run `work` once."""
    with store.transaction() as transaction:
        work(transaction)


def test_transaction_reads_its_own_writes_and_commits_on_exit(store):
    store.set_many({"stock": b"5", "reserved/7": b"1", "reserved/8": b"1"})
    with store.transaction() as transaction:
        transaction["stock"] = b"%d" % (int(transaction["stock"]) - 1)
        del transaction["reserved/7"]
        transaction["reserved/9"] = b"1"
        assert transaction["stock"] == b"4"
        assert "reserved/7" not in transaction
        assert [key for key, _ in transaction.items("reserved/")] == [b"reserved/8", b"reserved/9"]
        assert [key for key, _ in transaction.items("reserved/", reverse=True)] == [b"reserved/9", b"reserved/8"]
        with pytest.raises(KeyError):
            del transaction["reserved/7"]
        assert store["stock"] == b"5"
    assert transaction.made == store.snapshot().version
    assert dict(store.items()) == {b"stock": b"4", b"reserved/8": b"1", b"reserved/9": b"1"}
    with pytest.raises(Closed):
        transaction["stock"] = b"3"


def test_exception_rolls_back_a_transaction(store):
    def fail(transaction):
        transaction["a"] = b"1"
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        transact(store, fail)
    assert store.get("a") is None


def test_concurrent_change_to_a_read_key_or_range_raises_conflict(store):
    store["a"] = b"1"

    def copy(transaction):
        assert transaction.get("other") is None
        transaction["b"] = transaction["a"]
        store["a"] = b"2"

    def count(transaction):
        transaction["count"] = b"%d" % len(list(transaction.items()))
        store["c"] = b"3"

    with pytest.raises(Conflict) as caught:
        transact(store, copy)
    assert caught.value.key == b"a"
    with pytest.raises(Conflict):
        transact(store, count)
    assert dict(store.items()) == {b"a": b"2", b"c": b"3"}


def test_only_the_consumed_part_of_a_listing_can_conflict(store):
    store.set_many({b"%d" % number: b"" for number in range(10)})

    def look(transaction, *, start=b""):
        assert next(transaction.items(start=start))[0] == (start or b"0")
        assert next(transaction.items(reverse=True))[0] == b"9"
        transaction["0"] = b"written"
        store["5"] = store["5"] + b"."

    transact(store, look)
    assert dict(store.items(stop="1")) == {b"0": b"written"}
    with pytest.raises(Conflict):
        transact(store, lambda transaction: look(transaction, start=b"5"))


def test_read_only_transaction_appends_no_log_entry(cluster):
    leader = cluster.leader

    def writes_nothing():
        before = leader.engine.status().last_index
        for _ in range(10):
            assert leader.run(lambda transaction: transaction.get("nothing")) is None
        return leader.engine.status().last_index == before

    wait_until(writes_nothing)  # retry if the leader appended an internal entry


def test_a_transaction_can_set_a_ttl(store):
    with store.transaction() as transaction:
        transaction.set("short", b"", ex=1000)
    assert 1000 - HANG_S < store.ttl("short") <= 1000


def test_contended_transactions_lose_no_update(cluster):
    stores = [cluster.leader, *cluster.followers]
    stores[0].set("hot", b"0")

    def add(transaction):
        transaction["hot"] = b"%d" % (int(transaction["hot"]) + 1)

    with ThreadPoolExecutor(12) as pool:
        list(pool.map(lambda number: stores[number % 3].run(add), range(120)))
    assert stores[0]["hot"] == b"120"


def test_concurrent_transfers_preserve_the_total_balance(cluster):
    """Checked on every member, while accounts are also opened and closed."""
    stores = [cluster.leader, *cluster.followers]
    stores[0].delete(*(key for key, _ in stores[0].items()))
    stores[0].set_many({f"account/{number}": b"100" for number in range(8)})
    over = threading.Event()

    def transfer(transaction, rng):
        accounts = dict(transaction.items("account/"))
        source, target = rng.choice(sorted(accounts)), b"account/%d" % rng.randrange(10)
        if source == target:
            return
        moved = rng.randrange(1, int(accounts[source]) + 1)
        if moved == int(accounts[source]):
            del transaction[source]
        else:
            transaction[source] = b"%d" % (int(accounts[source]) - moved)
        transaction[target] = b"%d" % (int(accounts.get(target, b"0")) + moved)

    def work(number):
        rng = random.Random(number)
        for _ in range(60):
            stores[number % 3].run(lambda transaction: transfer(transaction, rng))

    def look(number):
        looks = 0
        while not over.is_set() or not looks:
            accounts = dict(stores[number % 3].items("account/"))
            assert sum(map(int, accounts.values())) == 800, accounts
            looks += 1
        return looks

    with ThreadPoolExecutor(9) as pool:
        looking = [pool.submit(look, number) for number in range(3)]
        try:
            list(pool.map(work, range(6)))
        finally:
            over.set()
        assert all(one.result() for one in looking)


def test_async_transactions_commit_retry_and_detect_conflicts(store):
    async def use():
        aio = store.aio
        await store.aio.set("n", b"0")

        def add(transaction):
            transaction["n"] = b"%d" % (int(transaction["n"]) + 1)
            return int(transaction["n"])

        async def add_slowly(transaction):
            await asyncio.sleep(0.001)
            return add(transaction)

        numbers = await asyncio.gather(*(aio.run(add_slowly if one % 3 else add) for one in range(30)))
        assert sorted(numbers) == list(range(1, 31))
        async with store.transaction() as transaction:
            transaction["m"] = transaction["n"]
        assert [pair async for pair in store.aio.items()] == [(b"m", b"30"), (b"n", b"30")]
        with await store.aio.snapshot() as then:
            assert then["m"] == b"30"

        async def lose():
            async with store.transaction() as transaction:
                transaction["m"] = transaction["n"]
                await store.aio.set("n", b"0")

        with pytest.raises(Conflict):
            await lose()

    asyncio.run(use())


def test_repeatedly_conflicting_transaction_times_out(cluster):
    leader = cluster.leader
    leader["contended"] = b"0"

    def lose(transaction):
        value = transaction["contended"]
        leader["contended"] = value + b"."
        transaction["never"] = value

    with pytest.raises((Timeout, Conflict, OutcomeUnknown)):  # OutcomeUnknown if it times out mid-commit
        leader.run(lose, timeout=0.3)
    assert leader.get("never") is None


def test_a_transaction_refuses_a_negative_ttl(cluster):
    with cluster.leader.transaction() as transaction, pytest.raises(InvalidArgument):
        transaction.set("a", b"", ex=-1)


# ------------------------------------------------------------------------------------------------------- adapters


def test_adapter_key_space_is_separate_from_user_keys(cluster):
    space = StoreSpace(cluster.followers[0].coordinator)

    async def use():
        def count(writer):
            number = int(writer.get(b"Cnext") or b"0") + 1
            writer.put(b"Cnext", b"%d" % number)
            writer.put(b"D%04d" % number, b"")
            return number

        assert sorted(await asyncio.gather(*(space.write(count) for _ in range(20)))) == list(range(1, 21))
        keys = await space.read(lambda reader: [key for key, _ in reader.items(b"D", b"E", backwards=True)])
        assert keys == [b"D%04d" % number for number in range(20, 0, -1)]
        assert await space.read(lambda reader: reader.get(b"Cnext"), consistent=False) == b"20"
        assert await space.write(lambda writer: writer.delete(b"Cnext")) is None
        assert await space.read(lambda reader: reader.get(b"Cnext")) is None

    asyncio.run(use())
    assert cluster.leader.get("Cnext") is None


# ----------------------------------------------------------------------------------------- listings among many writes


@pytest.mark.speed
def test_a_listing_costs_the_same_after_many_writes(store):
    def listings_s(transaction):
        before = time.thread_time()
        for number in range(500):
            transaction[f"new/{number}"] = b""
            assert list(transaction.items(f"new/{number}", limit=1)) == [(b"new/%d" % number, b"")]
        return time.thread_time() - before

    with store.transaction() as transaction:
        alone_s = listings_s(transaction)
        for number in range(10_000):
            transaction.delete(f"old/{number}")
        took_less(listings_s(transaction), 10 * alone_s)


@pytest.mark.speed
@pytest.mark.parametrize("reverse", [False, True])
def test_draining_a_queue_does_not_rescan_deleted_keys(store, reverse):
    keys = [b"job/%04d" % number for number in range(3000)]
    store.set_many(dict.fromkeys(keys, b""))
    taken, times = [], [time.thread_time()]
    with store.transaction() as transaction:
        while found := list(transaction.items("job/", limit=1, reverse=reverse)):
            taken.append(found[0][0])
            transaction.delete(taken[-1])
            times.append(time.thread_time())
        transaction["job/1500"] = b"again"
        assert list(transaction.items("job/", reverse=reverse)) == [(b"job/1500", b"again")]
    assert taken == sorted(keys, reverse=reverse)
    took_less(times[-1] - times[-301], 4 * (times[300] - times[0]))


def test_key_inserted_into_a_drained_range_raises_conflict(store):
    store.set_many({"job/1": b"", "job/3": b"", "job/5": b""})

    def drain():
        with store.transaction() as transaction:
            for _ in range(3):
                transaction.delete(next(iter(transaction.items("job/")))[0])
            store["job/2"] = b""

    with pytest.raises(Conflict):
        drain()


def test_interleaved_and_nested_listings_reflect_buffered_writes(store):
    chance, model = random.Random(3), {b"%02d" % number: b"stored" for number in range(0, 100, 3)}
    store.set_many(model)
    with store.transaction() as transaction:
        for step in range(200):
            for key in (b"%02d" % number for number in chance.sample(range(100), chance.choice([0, 1, 9]))):
                if step % 3:
                    transaction[key] = model[key] = b"%d" % step
                else:
                    transaction.delete(key)
                    model.pop(key, None)
            start, stop = sorted(b"%02d" % number for number in chance.sample(range(100), 2))
            wanted = sorted((pair for pair in model.items() if start <= pair[0] < stop), reverse=step % 2 == 1)
            assert list(transaction.items(start=start, stop=stop, reverse=step % 2 == 1)) == wanted
        seen = []
        for key, value in transaction.items():
            seen.append((key, value))
            transaction[key + b"+"] = b""
            assert len(list(transaction.items(key))) == 2
        assert seen == sorted(model.items())
