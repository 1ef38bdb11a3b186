"""Without a local copy, snapshots, listings and retried reads keep their state, because the member pins it."""

import asyncio
import contextlib
import itertools
from unittest import mock

import pytest
from tests.integration.store.ways import CONNECTED, WAYS

from tenure._api import read_ahead
from tenure._api.checked_state import MAX_FULL_READ_SET, CheckedState
from tenure._api.turns import Turns
from tenure.errors import Conflict

# In every group, these need more than one reply of 1 MiB.
PAIRS = {b"usage/%02d" % number: bytes(100_000) for number in range(60)}
FIRST, LAST = min(PAIRS), max(PAIRS)


@pytest.fixture(scope="module", params=[*CONNECTED, "attached without mapping"])
def way(request):
    return WAYS[request.param]


@pytest.fixture
def store(plain):
    plain.set_many(PAIRS)
    return plain


@pytest.fixture
def one_group(plain):
    return plain.of("{a}") if len(plain._groups.backends) > 1 else plain


@pytest.fixture
def no_turns():
    with mock.patch.object(Turns, "record_conflict", side_effect=AssertionError("a reader has taken a turn")):
        yield


@contextlib.contextmanager
def writing_after_pages(store, times):
    """Rewrite the first key after the first page of each of the first attempts, once its instant is chosen."""
    begin_scans, left = read_ahead.begin_scans, [times]

    async def begin_and_write(*arguments):
        scans = await begin_scans(*arguments)
        if left[0] > 0:
            left[0] -= 1
            store[FIRST] = PAIRS[FIRST]
        return scans

    with mock.patch.object(read_ahead, "begin_scans", begin_and_write):
        yield left


async def collect(listing):
    return {key: value async for key, value in listing}


@pytest.mark.parametrize("limit", [None, 55])
@pytest.mark.usefixtures("without_pins")
def test_loop_can_change_the_keys_that_it_lists_even_without_a_pin(store, limit):
    listed = []
    for key, value in store.items("usage/", limit=limit):
        store[key] = b""
        listed.append((key, value))
    assert listed == list(PAIRS.items())[:limit]


@pytest.mark.usefixtures("no_turns")
@pytest.mark.parametrize("reverse", [False, True])
def test_listing_beyond_its_read_ahead_shows_its_first_instant(store, monkeypatch, reverse):
    monkeypatch.setattr(read_ahead, "READ_AHEAD_BYTES", 1)
    listing = store.items("usage/", reverse=reverse)
    for key in (FIRST, LAST, b"usage/30 and a half"):
        store[key] = b"new"
    store.delete("usage/31")
    assert list(listing) == sorted(PAIRS.items(), reverse=reverse)


@pytest.mark.usefixtures("no_turns")
def test_listing_needs_one_attempt_beside_writes(store):
    with writing_after_pages(store, 10) as left:
        assert dict(store.items("usage/")) == asyncio.run(collect(store.aio.items("usage/"))) == PAIRS
    assert left == [8]


@pytest.mark.usefixtures("no_turns", "without_pins")
def test_listing_that_has_lost_its_pin_starts_again_twice(store):
    with writing_after_pages(store, 2):
        assert dict(store.items("usage/")) == PAIRS
    with writing_after_pages(store, 2):
        assert asyncio.run(collect(store.aio.items("usage/"))) == PAIRS
    with writing_after_pages(store, 3), pytest.raises(Conflict):
        asyncio.run(collect(store.aio.items("usage/")))
    with writing_after_pages(store, 3):
        listing = store.items("usage/")
    assert list(itertools.islice(listing, 5)) == list(PAIRS.items())[:5]
    with pytest.raises(Conflict, match="retry the listing"):
        list(listing)


def test_listing_of_sessions_finishes_while_they_expire(store):
    with store.transaction() as transaction:
        for number in range(300):
            transaction.set(b"usage/00/%d" % number, b"", px=1 + 2 * number)
    while len(listed := dict(store.items("usage/"))) > len(PAIRS):
        assert listed.items() >= PAIRS.items()
    assert listed == PAIRS


@pytest.mark.parametrize("earlier_reads", [1, MAX_FULL_READ_SET + 10])
def test_snapshot_shows_the_state_of_its_first_read(one_group, earlier_reads):
    one_group.set_many({"{a}changed": b"old", "{a}deleted": b"old"})
    one_group.set("{a}mortal", b"old", ex=1000)
    with one_group.snapshot() as snapshot:
        assert not any(snapshot.get(b"{a}%d" % number) for number in range(earlier_reads))
        version = snapshot.version
        one_group.set_many({"{a}0": b"new", "{a}changed": b"new", "{a}added": b"new", "{a}mortal": b"new"})
        one_group.delete("{a}deleted")
        assert snapshot["{a}changed"] == b"old"
        assert snapshot.get_many(["{a}0", "{a}deleted", "{a}added"]) == [None, b"old", None]
        assert 0 < snapshot.ttl("{a}mortal") <= 1000
        assert list(snapshot.keys("{a}")) == [b"{a}changed", b"{a}deleted", b"{a}mortal"]
        assert snapshot.version == version


@pytest.mark.usefixtures("no_turns")
@pytest.mark.parametrize("face", ["blocking", "asyncio"])
def test_run_that_only_reads_needs_two_attempts_and_no_turn(plain, face):
    numbers = itertools.count(1)

    def read_both(transaction):
        first = transaction.get("{a}first")
        plain.set_many(dict.fromkeys(["{a}first", "{a}second"], b"%d" % next(numbers)))
        return first, transaction.get("{a}second")

    assert (plain.run(read_both) if face == "blocking" else asyncio.run(plain.aio.run(read_both))) == (b"1", b"1")


@pytest.mark.parametrize("face", ["blocking", "asyncio"])
def test_run_that_only_reads_gets_another_pin_if_it_has_lost_one(plain, face):
    pin, attempts = CheckedState.pin, []

    def lose_the_first(state, *, confirms_expiries):
        if confirms_expiries:
            pin(state, confirms_expiries=True)

    def read_beside_an_expiry(transaction):
        attempts.append(key := b"{a}session/%d" % len(attempts))
        assert len(attempts) <= 3
        first = transaction.get(key)
        plain.delete(key)  # like an expiry, this does not wait for the reader's turn
        return first, transaction.get(key)

    plain.set_many({b"{a}session/%d" % number: b"live" for number in range(3)})
    run = plain.run if face == "blocking" else lambda function: asyncio.run(plain.aio.run(function))
    with mock.patch.object(CheckedState, "pin", lose_the_first):
        assert run(read_beside_an_expiry) == (b"live", b"live")
    assert len(attempts) == 3


def test_writer_reads_the_newest_value_and_pins_nothing(plain, without_pins):
    def copy(transaction):
        attempts.append(transaction.get("{a}other"))
        plain["{a}hot"] = b"late"
        transaction["{a}copy"] = transaction["{a}hot"]

    attempts = []
    plain.run(copy)
    assert (len(attempts), plain["{a}copy"], without_pins.call_count) == (1, b"late", 0)
