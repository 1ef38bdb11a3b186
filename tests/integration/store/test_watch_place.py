"""`watch.place`, on every backend in `ways.py`."""

import asyncio
from dataclasses import dataclass

import pytest
from tests.harness.waiting import HANG_S, wait_until


def count_queued(watch):
    subscription = watch._subscription
    return sum(len(part.queue) for part in getattr(subscription, "_parts", {0: subscription}).values())


def value_after(store, place):
    with store.watch("quiet/", after=list(place)) as resumed:
        return resumed.next(timeout=HANG_S).value


@pytest.mark.system
def test_place_passes_the_changes_of_other_keys(plain):
    with plain.watch("quiet/") as changes:
        plain["other"] = b"1"
        with plain.snapshot() as then:
            version = then.version
        wait_until(lambda: changes.place[0] >= version, "the place passes the other key")
    plain["quiet/a"] = b"first"
    assert value_after(plain, changes.place) == b"first"


def test_place_passes_no_queued_change_even_after_close(plain):
    places = []
    with plain.watch("quiet/") as changes:
        plain.set_many({"quiet/{tag}a": b"first", "quiet/{tag}b": b"second"})  # the tag keeps their order
        plain["quiet/{tag}c"] = b"third"
        wait_until(lambda: count_queued(changes) == 3, "the changes arrive")
        for _ in range(2):
            places.append(changes.place)
            changes.next(timeout=HANG_S)
    wait_until(lambda: not count_queued(changes), "the closed watch drops its queue")
    assert [value_after(plain, place) for place in (*places, changes.place)] == [b"first", b"second", b"third"]


@dataclass
class Note:
    text: str


def test_watches_of_records_have_a_place_once_they_have_started(plain):
    async def place_at_the_start():
        async with plain.aio.records("quiet/", Note).watch() as changes:
            return changes.place

    notes = plain.records("quiet/", Note)
    notes["a"] = Note("earlier")
    with notes.watch() as changes:
        places = [changes.place, asyncio.run(place_at_the_start())]
    notes["a"] = Note("later")
    for place in places:
        with notes.watch(after=place) as resumed:
            assert resumed.next(timeout=HANG_S).value == Note("later")
