"""Hazards of appends, posts and leases. Each test shows its hazard only if the rule is `broken`."""

from __future__ import annotations

import base64
import contextlib
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.speed import fast_enough, took_less
from tests.integration.postgresql.places import await_lease, counts, timed

from tenure._api import commands
from tenure.errors import NewerFormat, OutcomeUnknown, Timeout

pytest.importorskip("psycopg")

from tests.harness.waiting import wait_until

from tenure._postgresql import calls, copy, leases, rows

NEWER = b"\xff\xff"  # begins a post of a later release


def add_post(place, body):
    text = base64.b64encode(body).decode()
    place.sql("INSERT INTO @.posts VALUES (0, @.clock_ms() + 4000, 0, 0, 7, %s)", text)


def lose_next_append(store, other):
    """Its copy is behind afterwards, so its next request is posted."""
    store.get("anything")
    other.increment("noise")


@pytest.mark.long
def test_p01_a_stopped_writer_holds_up_no_other(place):
    stopped, store = place.worker(), place.open()
    stopped.order("while True: store.increment('theirs')")
    wait_until(lambda: store.get("theirs"))
    for _ in range(10):
        time.sleep(0.05)
        stopped.send_signal(signal.SIGSTOP)
        took_less(timed(store.increment, "ours"), 0.5)
        stopped.send_signal(signal.SIGCONT)
    assert store["ours"] == b"10"
    fast_enough(counts(store)["connections"] == 1, "a statement took seconds")


@pytest.mark.long
def test_p01_nor_does_one_that_stops_inside_a_statement_with_megabytes_of_posts(place, broken):
    network = place.network()
    deaf, store = place.open(network), place.open()
    if broken:
        place.rewrite("exchange_1", "upto <= 24000", "true")
    deaf["key"] = b""
    add_post(place, NEWER + bytes(8 << 20))
    happened = network.once("deaf")
    with contextlib.suppress(OutcomeUnknown):
        deaf.set("key", b"deaf", timeout=0.5)
    assert happened.is_set()
    deaf.close(graceful=False)
    try:
        store.set("key", b"other", timeout=3)
    except (Timeout, OutcomeUnknown) as error:
        assert broken, error  # noqa: PT017
        assert "takes long to commit" in str(error)  # noqa: PT017
    else:
        assert not broken
    assert counts(store)["connections"] == 1


@pytest.mark.long
@pytest.mark.parametrize("size", [10, 100_000])
def test_p02_a_distant_instance_gets_its_turn(place, monkeypatch, broken, size):
    """A write takes two round trips for all. So one of four that is three times as far away makes a tenth of them."""
    if broken:
        monkeypatch.setattr(copy.Copy, "may_evaluate", lambda *_: False)
    stores = [place.open(place.network(delay_s)) for delay_s in (0.045, 0.015, 0.015, 0.015)]
    end = time.monotonic() + 4

    def write(store):
        count = 0
        while time.monotonic() < end:
            store.set("key", bytes(size), timeout=30)
            count += 1
        return count

    with ThreadPoolExecutor(4) as pool:
        done = list(pool.map(write, stores))
    fast_enough((done[0] < sum(done) / 13) == broken, f"the instances have made {done} writes")


def test_p03_a_post_takes_effect_once_although_replies_are_lost_and_requests_late(place, monkeypatch, broken):
    if broken:
        monkeypatch.setattr(copy.Copy, "may_evaluate", lambda *_: True)
    network = place.network()
    store, other = place.open(network), place.open()
    for fault in ("unheard", "lose", 0.1):
        lose_next_append(store, other)
        network.once(fault)
        store.increment("count")
        time.sleep(0.2)
        for _ in range(3):
            other.increment("noise")
    assert (store["count"] != b"3") == broken


def test_p04_a_timeout_is_final(place, monkeypatch, broken):
    if broken:
        monkeypatch.setattr(calls.Call, "mark_sent", lambda _: True)
    network = place.network()
    store, other = place.open(network), place.open()
    store.get("anything")
    happened = network.once("deaf")
    with pytest.raises(Timeout if broken else OutcomeUnknown):
        store.increment("count", timeout=0.3)
    assert happened.is_set()
    assert wait_until(lambda: other.get("count")) == b"1"


def test_p06_an_older_release_leaves_a_newer_post_alone(place, monkeypatch, broken):
    store = place.open()
    ledger = store._backend.instance.copy.ledger
    for number, release in enumerate((rows.RELEASE, rows.RELEASE + 1), 100):
        request = commands.increment("known", 1) if release == rows.RELEASE else commands.encode([b"NEW.COMMAND"])
        post = rows.Post(number, ledger.epoch.version, ledger.number, 0, 1 << 60, request)
        add_post(place, release.to_bytes(2) + post.encode()[2:])
    if broken:
        monkeypatch.setattr(rows, "RELEASE", rows.RELEASE + 1)
    assert [store.increment("own") for _ in range(3)] == [1, 2, 3]
    answered = {
        one for (body,) in place.sql("SELECT body FROM @.log WHERE n > 0") for one in rows.Row.decode(body).answers
    }
    assert store["known"] == b"1"
    assert (101 in answered) == broken


@pytest.mark.parametrize(
    ("later", "named"),
    [
        (lambda body: b"\2" + body[1:], "the format 2"),
        (lambda body: body + rows.RECORD.pack(99, 0), "a record of kind 99"),
        (lambda body: body + rows.RECORD.pack(rows.Record.EFFECTS, 3) + b"\1\1\x7f", "an unknown kind of effect"),
        (lambda body: body + rows.RECORD.pack(200, 3) + b"new", None),
    ],
)
def test_an_instance_stops_by_name_at_what_it_may_not_skip(place, later, named):
    store = place.open()
    store["key"] = b"1"
    ledger = store._backend.instance.copy.ledger
    body = later(rows.Row(ledger.last.time_ms, ledger.last.skew_ms, ledger.last.ahead_ms).encode())
    place.sql("INSERT INTO @.log VALUES (%s, %s, %s)", ledger.number + 1, rows.chained(ledger.hash, body), body)
    if named is None:
        assert store.increment("key") == 2
        return
    for call in (lambda: store.get("key"), lambda: store.get("key", max_age=60), place.open):
        with pytest.raises(NewerFormat, match=f"{named}.*upgrade this instance"):
            call()


def test_p10_no_reader_has_the_old_value_once_a_write_has_returned(place, monkeypatch, broken):
    network, writer = place.network(), place.open()
    writer["flags/a"] = b"old"
    reader = place.open(network, read_mostly=["flags/"])
    await_lease(reader, "flags/a")
    if broken:
        monkeypatch.setattr(leases.Leases, "closes_in_s", lambda *_: 0)
    reader.get("elsewhere")
    network.point()
    took_s = timed(writer.set, "flags/a", b"new")
    is_stale = False
    with contextlib.suppress(Timeout):
        is_stale = reader.get("flags/a", timeout=0.05) == b"old"
    assert broken or (not is_stale and took_s > 1.125)
    fast_enough(is_stale == broken, "the lease has ended by itself")


@pytest.mark.long
def test_p10_the_wait_begins_once_the_closing_row_is_committed(place):
    writer, reader = place.open(), place.open(read_mostly=["flags/"])
    await_lease(reader, "flags/a")
    place.rewrite(
        "exchange_1",
        "fate := 'won';",
        "fate := 'won'; IF answered = '{}' AND length(new_body) < 70 THEN PERFORM pg_sleep(0.5); END IF;",
    )
    assert timed(writer.set, "flags/a", b"new") > 0.5 + 1.125


@pytest.mark.long
def test_p17_thirty_readers_do_not_starve_a_writer(place, monkeypatch, broken):
    writer, readers = place.open(), [place.open(read_mostly=["flags/"]) for _ in range(30)]
    await_lease(readers[-1], "flags/a")
    if broken:
        monkeypatch.setattr(leases, "ABANDONED", 0)
    stop = threading.Event()

    def read():
        while not stop.wait(0.02):
            for reader in readers:
                reader.get("flags/a")

    (thread := threading.Thread(target=read)).start()
    try:
        with pytest.raises(Timeout) if broken else contextlib.nullcontext():
            for value in (b"1", b"2", b"3"):
                writer.set("flags/a", value, timeout=4)
                assert {reader["flags/a"] for reader in readers} == {value}
    finally:
        stop.set()
        thread.join()
