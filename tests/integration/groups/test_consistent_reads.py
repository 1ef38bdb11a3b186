"""Reads over several groups show one instant. Most tests write at the moment when a read reaches its last group."""

import asyncio
import itertools
import threading
import time
from unittest import mock

import pytest
from tests.integration.groups.layouts import before, fresh_keys, in_one_process, key_in

from tenure._api.codec import UNDECIDED
from tenure._api.cross_group import consistent_reads
from tenure.errors import Conflict, InvalidArgument, Timeout

READ_STEPS = ("fence", "fence_async", "query", "query_async")


async def listed(pairs):
    return [pair async for pair in pairs]


def pick(pairs, keys):
    return list(map(dict(pairs).get, map(str.encode, keys)))


@pytest.fixture(autouse=True)
def without_leased_listings(monkeypatch):
    """That fast path has other steps, and `test_leased_listings.py` tests it."""
    monkeypatch.setattr(consistent_reads, "leased_states", lambda groups, bounds: None)


def on_slow_path(read):
    """The compiled fast path of `get_many` has no steps to intercept."""

    def call(store, prefix, keys):
        with mock.patch.object(type(store), "_get_many_now", return_value=UNDECIDED):
            return read(store, keys)

    return call


READS = {
    "get_many": on_slow_path(lambda store, keys: store.get_many(keys)),
    "aio.get_many": on_slow_path(lambda store, keys: asyncio.run(store.aio.get_many(keys))),
    "items": lambda store, prefix, keys: pick(store.items(prefix), keys),
    "items backwards": lambda store, prefix, keys: pick(store.items(prefix, reverse=True, limit=9), keys),
    "aio.items": lambda store, prefix, keys: pick(asyncio.run(listed(store.aio.items(prefix))), keys),
    "run": lambda store, prefix, keys: store.run(lambda tx: [tx.get(key) for key in keys]),
    "run with get_many": lambda store, prefix, keys: store.run(lambda tx: tx.get_many(keys)),
    "run with items": lambda store, prefix, keys: store.run(lambda tx: pick(tx.items(prefix), keys)),
    "aio.run": lambda store, prefix, keys: asyncio.run(store.aio.run(lambda tx: [tx.get(key) for key in keys])),
}
each_read = pytest.mark.parametrize("read", READS.values(), ids=READS)


def test_get_many_with_max_age_reads_each_key_from_its_group(stores):
    store, (_, *keys) = stores[0], fresh_keys()
    store.set_many({key: key.encode() for key in keys[1:]})
    assert store.get_many(keys, max_age=60) == [None, *map(str.encode, keys[1:])]
    with pytest.raises(InvalidArgument, match="max_age"):
        store.get_many(keys, max_age=-1)


@each_read
def test_read_never_shows_a_later_write_without_an_earlier_one(stores, read):
    (store, other), (prefix, first, _, last) = stores, fresh_keys()
    other[first] = other[last] = b"old"

    def write():
        other[first] = other[last] = b"new"

    with before(store, 2, READ_STEPS, write) as calls:
        assert read(store, prefix, [first, last]) == [b"new", b"new"]
    assert calls


@each_read
def test_read_notices_a_key_that_came_and_went(stores, read):
    """A token is always in at least one of two keys. It leaves `last` only for the moment in which that is read."""
    (store, other), (prefix, first, _, last) = stores, fresh_keys()
    other[last], has_left = b"token", []

    def move(source, target):
        other[target] = b"token"
        has_left.append(other.delete(source))

    with (
        before(store, 2, READ_STEPS, lambda: move(last, first)),
        before(store, 0, (*READ_STEPS, "view"), lambda: move(first, last), when=lambda *_: has_left) as calls,
    ):
        assert any(read(store, prefix, [first, last]))
    assert calls


def test_len_counts_one_instant(stores):
    (store, other), (_, first, _, last) = stores, fresh_keys()
    other[last] = b"token"
    count = len(store)

    def move():
        other[first] = b"token"
        del other[last]

    with before(store, 2, READ_STEPS, move):
        assert len(store) == count


def test_later_read_in_a_block_belongs_to_the_same_instant(stores):
    (store, other), (prefix, first, _, last) = stores, fresh_keys()
    second = key_in(0, f"{prefix}second")
    other[first] = other[second] = other[last] = b"old"
    with store.transaction() as tx:
        tx.get(first)
        other[second] = other[last] = b"new"
        assert (tx[last], tx[second]) == (b"new", b"new")
    with pytest.raises(Conflict), store.transaction() as tx:  # noqa: PT012
        tx.get(first)
        tx.get(last)
        other[last] = other[second] = b"newer"
        if tx[second] == b"new":  # a local state still has the value of the instant
            raise Conflict("consistent")
        pytest.fail("the block saw the later write without the earlier one")


def test_block_that_catches_a_conflict_cannot_go_on(stores):
    (store, other), (_, first, middle, last) = stores, fresh_keys()
    with pytest.raises(Conflict), store.transaction() as tx:  # noqa: PT012
        tx.get(first)
        other[first] = b"new"
        for key in (last, middle):
            with pytest.raises(Conflict) as caught:
                tx.get(key)
            assert caught.value.key == first.encode()


def test_writes_to_other_keys_cause_no_conflict(stores):
    (store, other), (prefix, *keys) = stores, fresh_keys()
    with store.transaction() as tx:
        for number, key in enumerate(keys * 2):
            assert tx.get(f"{{{key}}}{number}") is None
            assert list(tx.items(f"{prefix}none/")) == []
            for unread in keys:
                other[unread] = b"%d" % number


def test_absent_key_survives_more_writes_than_the_journal_keeps(stores):
    (store, other), (_, first, _, last) = stores, fresh_keys()
    with store.transaction() as tx:
        assert tx.get(first) is None
        for _ in range(6):
            other[f"{{{first}}}filler"] = bytes(1 << 20)
        assert tx.get(last) is None
    del other[f"{{{first}}}filler"]


@pytest.mark.parametrize("reverse", [False, True])
def test_transaction_lists_all_groups_in_order_with_its_own_writes(stores, reverse):
    (store, other), (prefix, *_) = stores, fresh_keys()
    pairs = {f"{prefix}{number:03}".encode(): b"%d" % number for number in range(150)}
    for key, value in pairs.items():
        other[key] = value
    with store.transaction() as tx:
        assert list(tx.items(prefix, reverse=reverse)) == sorted(pairs.items(), reverse=reverse)
        tx.delete(pairs.popitem()[0])
        assert list(tx.items(prefix, reverse=reverse, limit=99)) == sorted(pairs.items(), reverse=reverse)[:99]
        tx.close()


def test_transaction_with_a_tagged_listing_needs_no_other_group(stores):
    (store, _), (_, first, _, _) = stores, fresh_keys()
    with before(store, 1, READ_STEPS, list) as middle, before(store, 2, READ_STEPS, list) as last:
        store.run(lambda tx: tx.set(first, b"%d" % len(list(tx.items(f"{{{first}}}")))))
    assert (store[first], middle, last) == (b"0", [], [])


def test_later_page_over_connect_shows_the_instant_of_the_first(shop, monkeypatch):
    monkeypatch.setattr("tenure._api.read_ahead.READ_AHEAD_BYTES", 1)
    prefix, first, _, last = fresh_keys()
    with shop.connect() as store:
        store[first] = b"old"
        filler = [f"{prefix}z{{{last}}}{number}" for number in range(4)]
        store.set_many(dict.fromkeys(filler, bytes(600_000)))
        pairs = store.items(prefix)
        assert next(pairs) == (first.encode(), b"old")
        store[first] = store[filler[-1]] = b"new"
        assert dict(pairs) == dict.fromkeys(map(str.encode, filler), bytes(600_000))
        store.delete(*filler)


@pytest.mark.parametrize("read", ["get_many", "aio.get_many", "items", "aio.items"])
def test_read_ends_although_every_attempt_meets_a_writer(stores, read):
    """The writer runs in each attempt, and gives up only if a turn holds it back."""
    (store, other), (prefix, first, _, last) = stores, fresh_keys()
    numbers, writers = itertools.count(), []

    def write():
        writers.append(threading.Thread(target=other.set, args=(first, b"%d" % next(numbers))))
        writers[-1].start()
        writers[-1].join(0.05 if has_turn(other) else None)

    with before(store, 2, READ_STEPS, write, times=1000):
        READS[read](store, prefix, [first, last])
    for writer in writers:
        writer.join()


def has_turn(store):
    return any(name.startswith(b"\0turn:") for name, *_ in store._groups.backends[0].query([b"TENURE.LOCKS"], None))


@pytest.mark.parametrize("read", ["items", "aio.items"])
def test_listing_ends_although_a_key_expires_and_another_is_deleted_in_every_attempt(stores, read):
    (store, other), (prefix, first, _, last) = stores, fresh_keys()
    expiring, unrelated = [f"{prefix}{{{first}}}{number}" for number in range(60)], f"unrelated{{{first}}}"
    other.set_many({**dict.fromkeys(expiring, b""), **{f"{unrelated}{number}": b"" for number in range(60)}})
    other[last], deleters = b"stays", []

    def let_one_expire():
        deleters.append(threading.Thread(target=other.delete, args=(f"{unrelated}{len(deleters)}",)))
        deleters[-1].start()
        time.sleep(0.05)
        other.get_many(expiring)

    for number, key in enumerate(expiring):
        other.expire(key, px=40 * (number + 1))
    with before(store, 2, READ_STEPS, let_one_expire, times=59):
        assert READS[read](store, prefix, [last]) == [b"stays"]
    for deleter in deleters:
        deleter.join()
    assert len(deleters) < 40, "the listing ended only because the keys ran out"


def test_read_that_no_turn_can_help_raises_timeout(stores):
    (store, other), (_, first, _, last) = stores, fresh_keys()
    with (
        mock.patch.object(consistent_reads, "FIRST_ATTEMPT_IN_TURNS", 99),
        before(store, 2, READ_STEPS, lambda: other.increment(first), times=1000),
        pytest.raises(Timeout, match="read fewer keys"),
    ):
        READS["get_many"](store, None, [first, last])


def test_collection_reads_as_in_a_single_group(shop):
    _, first, _, last = fresh_keys()
    with shop.connect() as store, shop.wire(shop.leader_of(0)) as wire:
        wire.call("RPUSH", first, "element")
        assert store.get_many([first, last]) == [None, None]
        with store.transaction() as tx:
            tx.get(last)
            with pytest.raises(InvalidArgument, match="collection"):
                tx.get(first)
        store.delete(first)


@pytest.mark.long
def test_leased_reads_send_nothing_and_agree_with_a_concurrent_writer(tmp_path):
    with in_one_process(tmp_path) as (store, other):
        prefix, first, _, last = fresh_keys()
        other[first] = other[last] = b"0"

        def count_up():
            for number in range(1, 300):
                other[first] = other[last] = b"%d" % number

        steps = ("send", "send_async", "query", "query_async")
        with before(store, 0, steps, list) as one, before(store, 2, steps, list) as two:
            for read in READS.values():
                assert read(store, prefix, [first, last]) == [b"0", b"0"]
        assert one == two == []
        (writer := threading.Thread(target=count_up)).start()
        while writer.is_alive():
            earlier, later = map(int, store.get_many([first, last]))
            assert earlier - later in {0, 1}
