"""Watches and snapshots of a store with several groups, in both layouts."""

import asyncio
import contextlib
import copy
import json
import pickle
import subprocess
from dataclasses import dataclass
from itertools import islice

import pytest
from tests.harness.processes import TENURE, Process
from tests.harness.served_groups import ServedGroups
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.watch_starts import delayed_start
from tests.integration.groups.layouts import fresh_keys

import tenure
from tenure.errors import Compacted, Conflict, SpansGroups, Timeout


def take(watch, count):
    return [watch.next(timeout=HANG_S) for _ in range(count)]


def wait_for_queues(watch, *sizes):
    parts = watch._subscription._parts.values()
    wait_until(lambda: tuple(len(part.queue) for part in parts) == sizes, "the changes arrive")


def test_watch_has_the_changes_of_all_groups_in_order_for_each_key(stores):
    (store, other), (prefix, *keys) = stores, fresh_keys()

    async def awaited():
        async with store.aio.watch(prefix) as watch:
            for _ in range(3):
                for key in keys:
                    other.increment(key)
            return [await watch.next(timeout=HANG_S) for _ in range(9)]

    with store.watch(prefix) as watch:
        results = [asyncio.run(awaited()), take(watch, 9)]
    for changes in results:
        for key in keys:
            assert [change.value for change in changes if change.key == key.encode()] == [b"1", b"2", b"3"]
    assert set(results[0]) == set(results[1])  # with their versions


def test_asyncio_watch_has_no_cursor_until_all_groups_have_answered_and_misses_no_own_write(stores):
    (store, _), (prefix, *keys) = stores, fresh_keys()

    async def main():
        with delayed_start() as answer:
            watch = store.aio.watch(prefix)
            assert watch.place is None
            write = asyncio.create_task(store.aio.set_many(dict.fromkeys(keys, b"")))
            answer.set()
            await write
        async with watch:
            return sorted([(await watch.next(timeout=HANG_S)).key.decode() for _ in keys])

    assert asyncio.run(main()) == keys


def test_every_cursor_resumes_without_a_gap_or_a_repeat_even_within_a_write(stores):
    (store, other), (prefix, *keys) = stores, fresh_keys()
    wanted = {f"{prefix}{{{key}}}{number}".encode(): b"" for key in keys for number in range(2)}
    with store.watch(prefix) as watch:
        other.set_many(wanted)
        wait_for_queues(watch, 2, 2, 2)
        seen = []
        for change in islice(watch, 5):
            seen.append(change)
            for place in (watch.place, pickle.loads(pickle.dumps(copy.copy(change))).place):
                with store.watch(prefix, after=json.loads(json.dumps(place))) as resumed:
                    assert sorted(one.key for one in seen + take(resumed, 6 - len(seen))) == sorted(wanted)


@pytest.mark.long
def test_busy_group_hides_neither_the_changes_nor_the_error_of_another(stores):
    (store, other), (prefix, busy, quiet, _) = stores, fresh_keys()
    with store.watch(prefix) as watch:
        for key in (*[busy] * 5, quiet):
            other.increment(key)
        wait_for_queues(watch, 5, 1, 0)
        assert [change.key.decode() for change in take(watch, 2)] == [busy, quiet]
        watch._subscription._parts[2].fail(Compacted("injected"))
        with pytest.raises(Compacted):
            watch.next(timeout=HANG_S)


def test_cursor_of_a_change_advances_in_a_group_whose_watched_keys_are_quiet(stores):
    (store, other), (prefix, watched, _, _), (_, _, unwatched, _) = stores, fresh_keys(), fresh_keys()
    with store.watch(prefix) as watch:
        other[unwatched] = b""
        version = store.snapshot().version
        wait_until(lambda: watch.place[0] >= version, "the cursor passes the other key")
        other[watched] = b""
        assert watch.next(timeout=HANG_S).place[0] >= version


def test_snapshot_has_exactly_the_changes_that_its_version_covers(stores):
    (store, other), (prefix, *keys) = stores, fresh_keys()
    with store.watch(prefix) as watch:
        other.set_many(dict.fromkeys(keys, b"old"))
        with store.snapshot(max_age=60) as then:
            pairs, version = dict(then.items(prefix)), then.version
            other.set_many(dict.fromkeys(keys, b"new"))
            with contextlib.suppress(Conflict):  # over a connection
                assert then.get_many(keys) == [b"old"] * 3
        changes = take(watch, 6)
    assert {change.key: change.value for change in changes if change.version <= version} == pairs
    assert set(pairs.values()) == {b"old"}
    with store.watch(prefix, after=version) as whole, store.of(keys[1]).watch(after=version) as share:
        assert [change.value for change in take(whole, 3)] == [b"new"] * 3
        assert share.next(timeout=HANG_S)[:2] == (keys[1].encode(), b"new")


def test_transaction_never_reads_past_the_version_that_it_has_given_out(stores):
    (store, other), (_, *keys) = stores, fresh_keys()
    with store.transaction() as transaction:
        version = transaction.version
        other.set_many(dict.fromkeys(keys, b"new"))
        with contextlib.suppress(Conflict):  # over a connection
            assert (transaction.get_many(keys), transaction.version) == ([None] * 3, version)
        transaction.close()


def test_cursor_that_lacks_a_groups_position_raises_compacted(stores):
    (store, other), (prefix, *keys) = stores, fresh_keys()
    with store.watch(prefix) as watch, store.watch(f"{{{keys[0]}}}") as tagged:
        other.set_many(dict.fromkeys(keys, b""))
        change = watch.next(timeout=HANG_S)
    of_one_group, rounded = store.of(keys[0]).snapshot().version, int(float(change.place[0]))
    for cursor in (0, of_one_group, change.version, tagged.place, rounded, (change.place[0], 0)):
        with store.watch(prefix, after=cursor) as resumed, pytest.raises(Compacted):
            resumed.next(timeout=HANG_S)
    with tenure.open("memory://") as single, single.watch(after=change.place) as resumed, pytest.raises(Compacted):
        resumed.next(timeout=HANG_S)


def test_watch_after_the_version_of_a_change_asks_for_its_place(stores):
    (store, other), (prefix, *keys) = stores, fresh_keys()
    with store.watch(prefix) as watch:
        other[keys[0]] = b"first"
        change = watch.next(timeout=HANG_S)
    other[keys[0]] = b"second"
    with store.watch(prefix, after=change.version) as resumed, pytest.raises(Compacted, match="pass its `place`"):
        resumed.next(timeout=HANG_S)
    with store.of(keys[0]).watch(after=change.version) as resumed:
        assert resumed.next(timeout=HANG_S).value == b"second"


def test_cursors_that_are_read_long_after_their_changes_were_taken_still_resume(stores):
    (store, other), (prefix, *_) = stores, fresh_keys()
    with store.watch(prefix) as watch:
        for first in range(0, 250, 50):
            other.set_many({f"{prefix}{number}": b"" for number in range(first, first + 50)})
        changes = take(watch, 250)
    for count in (1, 99, 101, 249):
        with store.watch(prefix, after=changes[count - 1].place) as resumed:
            rest = take(resumed, 250 - count)
        assert sorted(change.key for change in rest) == sorted(change.key for change in changes[count:])


@pytest.mark.parametrize("is_awaited", [False, True])
@pytest.mark.parametrize("groups", [[1], [0, 2]], ids=["one group", "two groups"])
def test_only_versions_from_after_a_commit_have_reached_its_made(stores, groups, is_awaited):
    (store, _), (_, *keys), attempts = stores, fresh_keys(), []

    def write(transaction):
        attempts.append(transaction)
        for group in groups:
            transaction[keys[group]] = b"new"

    before = store.snapshot().version
    asyncio.run(store.aio.run(write)) if is_awaited else store.run(write)
    made = attempts[-1].made
    assert (before >= made, before < made, store.snapshot().version >= made) == (False, True, True)


def test_watch_of_a_tag_begins_after_made(stores):
    (store, _), key = stores, f"{{{fresh_keys()[0]}}}price"
    with store.transaction() as transaction:
        transaction[key] = b"3"
    store[key] = b"4"
    with store.watch(key, after=transaction.made) as watch:
        assert watch.next(timeout=HANG_S).value == b"4"


@pytest.mark.long
def test_group_that_is_down_delays_only_its_own_keys(tmp_path):
    with ServedGroups(tmp_path, (1, 1)) as shop, shop.connect() as store:
        up, down = shop.name_in(0), shop.name_in(1)
        version = store.snapshot().version
        store[down] = b"before"
        shop.kill(2)
        with store.watch("key", after=version) as watch, store.watch(f"{{{up}}}"):
            store[up] = b"meanwhile"
            assert watch.next(timeout=HANG_S).value == b"meanwhile"
            with pytest.raises(Timeout):
                watch.next(timeout=0.1)


@pytest.mark.long
@pytest.mark.parametrize("has_option", [False, True])
def test_command_watches_all_groups_or_says_that_it_watches_one(shop, has_option):
    prefix, *keys = fresh_keys()
    wanted, option = (keys[1:2], ["--of", keys[1]]) if has_option else (keys, [])
    command = [*TENURE, "watch", prefix, "--url", shop.file, "--count", len(wanted), *option]
    with (
        Process(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as watch,
        shop.connect() as store,
    ):
        assert ("in one group only" in watch.read_line()) == has_option
        store.set_many(dict.fromkeys(keys, b"1"))
        assert sorted(watch.read_line().split()[1] for _ in wanted) == wanted


@dataclass
class Note:
    text: str


async def list_async(source, prefix, **bounds):
    return [pair async for pair in source.aio.items(prefix, **bounds)]


LISTINGS = {
    "items": lambda group, prefix, **bounds: list(group.items(prefix, **bounds)),
    "aio.items": lambda group, prefix, **bounds: asyncio.run(list_async(group, prefix, **bounds)),
    "snapshot": lambda group, prefix, **bounds: list(group.snapshot().items(prefix, **bounds)),
    "transaction": lambda group, prefix, **bounds: group.run(lambda tx: list(tx.items(prefix, **bounds))),
}


@pytest.mark.parametrize("listing", LISTINGS.values(), ids=LISTINGS)
def test_group_lists_only_its_tags_and_its_whole_share(stores, listing):
    (store, _), (prefix, own, foreign, _) = stores, fresh_keys()
    store.set_many({own: b"", foreign: b"", f"{{{own}}}/a": b""})
    group = store.of(own)
    assert listing(group, f"{{{own}}}/") == [(f"{{{own}}}/a".encode(), b"")]
    for share in (listing(group, ""), listing(group, "", start=prefix), listing(group, "", stop=prefix + "~")):
        assert {own.encode(), foreign.encode()} & dict(share).keys() == {own.encode()}
    for partial, bounds in ((prefix, {}), (f"{{{foreign}}}/", {}), ("", {"start": prefix, "stop": prefix + "~"})):
        with pytest.raises(SpansGroups, match="without `of`"):
            listing(group, partial, **bounds)


def test_group_refuses_watches_and_records_that_other_groups_may_own(stores):
    group = stores[0].of("notes/")
    notes = group.records("notes/", Note)
    for call in (
        lambda: group.watch("notes/"),
        lambda: group.aio.watch("notes/"),
        lambda: group.snapshot().keys("notes/"),
        lambda: list(notes.items()),
        notes.watch,
    ):
        with pytest.raises(SpansGroups, match="without `of`"):
            call()
