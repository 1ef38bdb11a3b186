"""A transaction that has conflicted takes a turn, and so ends even beside a client that never stops writing.

`tests/unit/store/test_turns.py` has the leader's rules.
"""

import asyncio
import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
import redis
from tests.harness.local_cluster import LocalCluster
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.store.ways import WAYS

import tenure
from tenure._api import turns
from tenure._api.activity import activity_of
from tenure._api.covers import TURN_PREFIX, Cover, range_of_key, turn_name
from tenure._api.turns import Reads, Turn
from tenure.errors import Conflict, InvalidArgument, Timeout

KEY = b"{t}/hot"
ATTEMPT_S = 0.1
only = lambda *ways: pytest.mark.parametrize("opened", ways, indirect=True)  # noqa: E731


def retry_by_hand(store, function):
    for _ in range(100):
        with contextlib.suppress(Conflict), store.transaction() as transaction:
            function(transaction)
        if transaction.made:
            return
    pytest.fail("every attempt has conflicted")


RUNS = {
    "blocking": lambda store, function: store.run(function, timeout=HANG_S),
    "awaited": lambda store, function: asyncio.run(store.aio.run(function, timeout=HANG_S)),
    "by hand": retry_by_hand,
}


@pytest.fixture(scope="module", params=WAYS)
def opened(request, tmp_path_factory):
    with WAYS[request.param].open(tmp_path_factory.mktemp("store")) as store:
        yield store


@pytest.fixture
def store(opened):
    for key in list(opened.keys()):
        opened.delete(key)
    return opened


@pytest.fixture
def covers(monkeypatch):
    """The covers of all turns that are asked for."""
    asked, encode_lock = [], turns.encode_lock

    def record(*fields):
        asked.append(Cover.decode(fields[-1]))
        return encode_lock(*fields)

    monkeypatch.setattr(turns, "encode_lock", record)
    return asked


@contextlib.contextmanager
def repeating(write):
    """Repeat `write` in a thread. Yields a function that waits a while for a write that begins after its call."""
    stop, writes = threading.Event(), threading.Semaphore(0)

    def repeat():
        while not stop.wait(0.002):
            write()
            writes.release()

    def wait_for_write():
        while writes.acquire(blocking=False):
            pass
        for _ in range(2):
            writes.acquire(timeout=ATTEMPT_S / 2)

    with ThreadPoolExecutor(1) as pool:
        repeated = pool.submit(repeat)
        try:
            yield wait_for_write
        finally:
            stop.set()
        repeated.result()


def conflicting(store, times, read=lambda transaction: transaction.get(KEY)):
    """Return a function whose first attempts conflict."""
    attempts = itertools.count()

    def function(transaction):
        read(transaction)
        if next(attempts) < times:
            store.increment(KEY)
        transaction[b"{t}/done"] = b""

    return function


def held_turns(store):
    return store._backend.query([b"TENURE.HOLDERS", TURN_PREFIX, TURN_PREFIX + b"\xff" * 9], HANG_S)


@pytest.mark.system
@pytest.mark.parametrize("run", RUNS)
def test_slow_transaction_commits_beside_plain_writes(store, run):
    totals = []

    def add_a_million(transaction):
        transaction.increment(KEY, 10**6)
        wait_for_write()

    with repeating(lambda: totals.append(store.increment(KEY))) as wait_for_write:
        RUNS[run](store, add_a_million)
    assert int(store[KEY]) == 10**6 + len(totals)


@pytest.mark.system
@only("member", "memory")
def test_turn_grows_until_the_attempt_fits(store):
    def copy_slowly(transaction):
        transaction[b"copy"] = transaction.get(KEY, b"")
        for _ in range(5):
            wait_for_write()

    with repeating(lambda: store.increment(KEY)) as wait_for_write:
        store.run(copy_slowly, timeout=HANG_S)


@pytest.mark.system
@only("member", "connection", "memory")
def test_transaction_that_reads_the_head_of_a_moving_queue_ends(store):
    numbers = itertools.count(10**6)

    def move_head():
        store.set(f"jobs/{(number := next(numbers)) + 1}", b"")
        store.delete(f"jobs/{number}")

    def copy_head(transaction):
        transaction[b"head"] = next(transaction.keys("jobs/"), b"")
        for _ in range(2):
            wait_for_write()

    with repeating(move_head) as wait_for_write:
        store.run(copy_head, timeout=HANG_S)


@pytest.mark.system
@only("connection")
def test_large_listing_over_a_connection_ends_beside_a_writer(store):
    store.set_many({f"rows/{number:03}": b"0" * 10_000 for number in range(500)})

    async def list_awaited():
        return [pair async for pair in store.aio.items("rows/", timeout=HANG_S)]

    def write():
        value = b"%d" % store.increment(KEY)
        store.set_many({"rows/000": value, "rows/499": value})

    with repeating(write) as wait_for_write:
        wait_for_write()
        listings = [store.run(lambda tx: list(tx.items("rows/")), timeout=HANG_S), asyncio.run(list_awaited())]
    for pairs in listings:
        assert (len(pairs), pairs[0][1]) == (500, pairs[-1][1])


@only("member", "memory")
def test_uncontended_transaction_takes_no_turn(store, covers):
    store.run(conflicting(store, 0))
    assert covers == []


@only("member", "connection", "memory")
def test_turn_covers_exactly_what_was_read(store, covers):
    read = [KEY, *(b"%03d" % number * 50 for number in range(40))]
    store.run(conflicting(store, 1, lambda tx: [*map(tx.get, read), *tx.items("jobs/")]))
    assert covers == [Cover(0).extended([*map(range_of_key, read), (b"jobs/", b"jobs0")])]


@only("member")
def test_turn_that_is_too_large_covers_the_keys_that_conflicted(store, covers):
    store.run(conflicting(store, 1, lambda tx: [tx.get(KEY), *(tx.get(b"%1000d" % n) for n in range(600))]))
    assert covers == [Cover(0).extended([range_of_key(KEY)])]


@only("member", "memory")
def test_turn_is_released_if_the_retry_raises(store, monkeypatch):
    monkeypatch.setattr(turns, "SHORTEST_S", 10 * HANG_S)
    function = conflicting(store, 1)

    def fail_in_turn(transaction):
        function(transaction)
        if held_turns(store):
            raise KeyError

    with pytest.raises(KeyError):
        store.run(fail_in_turn)
    wait_until(lambda: not held_turns(store))


@only("member", "memory")
def test_block_that_ends_without_a_commit_releases_its_turn(store, monkeypatch):
    """The turn would also end by its expiry, so this waits for the request."""
    released, release = [], turns.release
    monkeypatch.setattr(turns, "RETRY_WITHIN_S", HANG_S)
    monkeypatch.setattr(turns, "release", lambda *arguments: released.append(arguments) or release(*arguments))
    with pytest.raises(Conflict), store.transaction() as transaction:
        conflicting(store, 1)(transaction)
    with pytest.raises(KeyError), store.transaction() as transaction:
        transaction[b"missing"]
    wait_until(lambda: released and not held_turns(store))


@only("member")
def test_caller_whose_turn_has_not_come_waits_twice_as_long_for_the_next(store, monkeypatch):
    waits = []

    def stay_in_queue(request, wait_s):
        waits.append(wait_s)
        return b"\0"

    monkeypatch.setattr(turns, "now_s", lambda: sum(waits))
    monkeypatch.setattr(store._backend, "send", stay_in_queue)
    turn = Turn(store._backend)
    for _ in range(3):
        turn.record_conflict(store._backend, Reads(0, [range_of_key(KEY)]), KEY)
        turn.take(None)
    assert waits == [turns.FIRST_WAIT_S * factor for factor in (1, 2, 4)]


@pytest.mark.system
@only("member")
def test_caller_that_loses_the_longest_turn_stops_delaying_others(store, covers, monkeypatch):
    monkeypatch.setattr(turns, "LONGEST_S", turns.SHORTEST_S)
    monkeypatch.setattr(turns, "MAX_LOST_S", 0)
    store.run(conflicting(store, 10))
    assert len(covers) == 2  # an ordinary turn, and a hold


@only("member", "connection", "groups")
def test_only_a_block_that_reads_the_conflicting_key_takes_the_turn(store, covers):
    def lose():
        with pytest.raises(Conflict), store.transaction() as transaction:
            conflicting(store, 1, lambda tx: (tx.get(b"{t}/config"), tx.get(KEY)))(transaction)

    lose()
    store.run(lambda transaction: transaction.increment(b"{t}/other"))
    with store.transaction() as transaction:
        transaction.get(b"{t}/config")
        transaction.increment(b"{t}/other")
    assert covers == []
    lose()
    with store.transaction() as transaction:
        transaction.get(b"{t}/config")
        total = store.increment(KEY)
        assert transaction.increment(KEY) == total + 1
    assert len(covers) == 1


@only("member")
def test_turns_are_counted(store):
    before = activity_of(store._backend).turns.total
    store.run(conflicting(store, 1))
    assert activity_of(store._backend).turns.total == before + 1


@only("member", "memory")
def test_lock_with_the_name_of_a_turn_is_refused(store):
    for api in (store, store.aio):
        with pytest.raises(InvalidArgument, match=r"name: .*reserved"):
            api.lock(turn_name(KEY))


def stalled_turn(store, monkeypatch):
    monkeypatch.setattr(turns, "SHORTEST_S", turns.LONGEST_S)
    turn = Turn(store._backend, is_hold=True)
    turn.record_conflict(store._backend, Reads(0, [range_of_key(KEY)]), KEY)
    turn.take(None)
    return turn


@pytest.mark.system
@only("member")
def test_timeout_limits_the_wait_for_a_turn(store, monkeypatch):
    def read_and_lose(transaction):
        conflict(transaction)
        held.append(stalled_turn(store, monkeypatch))

    conflict, held = conflicting(store, 1), []
    with pytest.raises(Timeout):
        store.run(read_and_lose, timeout=0.2)
    for turn in held:
        turn.end()
    assert b"{t}/done" not in store


@pytest.mark.system
@pytest.mark.parametrize("member", [1, 2], ids=["leader", "follower"])
def test_pipeline_keeps_its_order_while_its_first_write_waits(tmp_path, monkeypatch, member):
    with LocalCluster(3, directory=tmp_path, redis=True) as cluster, ThreadPoolExecutor(1) as pool:
        store, leader = cluster.stores[member], cluster.engines[1]
        with redis.Redis.from_url(f"redis://{cluster.engines[member].redis_address}", socket_timeout=HANG_S) as client:
            turn = stalled_turn(store, monkeypatch)
            pipeline = client.pipeline(transaction=False).set(KEY, 1).set("later", 1).get(KEY).incr(KEY)
            replies = pool.submit(pipeline.execute)
            wait_until(lambda: replies.done() or leader._core.gauges()["waiting"])
            client.set("other connection", 1)
            store.set("other thread", b"1")
            assert store.get_many([KEY, "later"]) != [None, b"1"]
            turn.end()
            assert replies.result() == [True, True, b"1", 2]


@pytest.mark.system
def test_user_without_all_permissions_cannot_take_a_turn(tmp_path):
    request = turns.encode_lock(1, turn_name(KEY), 1, 2000, 0, Cover(0, (b"",)).encode())
    with tenure.open(tmp_path, redis="127.0.0.1:0") as store:
        url = f"redis://{store.engine.redis_address}"
        with redis.Redis.from_url(url) as admin:
            admin.execute_command("ACL", "SETUSER", "reports", "on", ">a-long-password", "~report:*", "+@all")
        with redis.Redis.from_url(url, username="reports", password="a-long-password") as client:
            for command in ("TENURE.TAKE", "TENURE.CALL"):
                with pytest.raises(redis.exceptions.NoPermissionError):
                    client.execute_command(command, request)
        assert not held_turns(store)


def test_turn_is_left_to_expire_if_the_process_has_no_descriptor_for_its_release():
    async def send_async(request, timeout_s):
        sent.append(request)
        raise MemoryError("out of memory or file descriptors")

    sent = []
    asyncio.run(turns.release(SimpleNamespace(send_async=send_async), b"release"))
    assert sent == [b"release"]
