"""Without a local copy, a listing reads ahead, so that a loop can change the keys that it lists."""

import contextlib
import itertools
from unittest import mock

import pytest
from tests.integration.store.ways import CONNECTED, WAYS

from tenure._api import read_ahead
from tenure._api.pages import Pages
from tenure._api.turns import Turns
from tenure.errors import Conflict

# In every group, these need more than one reply of 1 MiB.
PAIRS = {b"usage/%02d" % number: bytes(100_000) for number in range(60)}
FIRST = min(PAIRS)


@pytest.fixture(scope="module", params=CONNECTED)
def way(request):
    return WAYS[request.param]


@pytest.fixture
def store(plain):
    plain.set_many(PAIRS)
    return plain


@contextlib.contextmanager
def spoiling(store, times):
    """Change the first key after the first page of each of the first attempts. Yields the covers of the turns."""
    next_page, record_conflict = Pages.__next__, Turns.record_conflict
    begun, covers = [], []

    def read_and_change(pages):
        page = next_page(pages)
        if pages not in begun and len(begun) < times:
            begun.append(pages)
            store[FIRST] = PAIRS[FIRST]
        return page

    def note_cover(turns, order, reads, *rest):
        covers.extend(bounds for group_reads in reads.values() for bounds in group_reads.ranges)
        record_conflict(turns, order, reads, *rest)

    with (
        mock.patch.object(Pages, "__next__", read_and_change),
        mock.patch.object(Turns, "record_conflict", note_cover),
        mock.patch.object(Turns, "take"),  # the write above would wait for its own listing's turn
    ):
        yield covers


@pytest.mark.parametrize("limit", [None, 55])
def test_loop_can_change_the_keys_that_it_lists(store, limit):
    listed = []
    for key, value in store.items("usage/", limit=limit):
        store[key] = b""
        listed.append((key, value))
    assert listed == list(PAIRS.items())[:limit]


def test_larger_listing_streams_and_conflicts_only_with_writes_to_earlier_pages(store, monkeypatch):
    monkeypatch.setattr(read_ahead, "READ_AHEAD_BYTES", 1)
    listing = store.items("usage/")
    store[max(PAIRS)] = b"new"
    assert dict(listing) == PAIRS | {max(PAIRS): b"new"}
    listing = store.items("usage/")
    store[FIRST] = b"new"
    with pytest.raises(Conflict):
        list(listing)


@pytest.mark.parametrize(("times", "takes_turn"), [(1, False), (3, True)])
def test_listing_starts_over_after_a_write_and_then_takes_a_turn_for_its_range(store, times, takes_turn):
    with spoiling(store, times) as covers:
        listing = store.items("usage/")
    assert (dict(listing), set(covers)) == (PAIRS, {(b"usage/", b"usage0")} if takes_turn else set())


def test_listing_that_cannot_read_ahead_yields_its_first_keys_and_never_holds_back_other_ranges(store):
    with spoiling(store, 100) as covers:
        listing = store.items("usage/")
    assert list(itertools.islice(listing, 5)) == list(PAIRS.items())[:5]
    with pytest.raises(Conflict):
        list(listing)
    assert set(covers) == {(b"usage/", b"usage0")}
