"""Hazards of appends, posts and leases. `conftest.py` explains `broken`."""

import asyncio
import base64
import contextlib
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.processes import freeze
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.sites import (
    ENDLESS_S,
    await_lease,
    connections,
    error_of,
    errors_until,
    is_stale,
    timed,
)

from tenure._api import commands
from tenure._store.driver import KINDS
from tenure._store.machine import KeyValueMachine
from tenure.errors import NewerFormat, OutcomeUnknown, Timeout

pytest.importorskip("psycopg", exc_type=ImportError)

from tenure._postgresql import calls, clock, copy, drafts, leases, rows

NEWER = b"\xff\xff"  # the header of a post from a newer release


def add_post(site, body):
    """Insert a post. It is visible only after `prolong_posts`."""
    text = base64.b64encode(body).decode()
    site.sql("INSERT INTO @.posts VALUES (0, @.clock_ms() + %s, 0, 0, 7, %s)", ENDLESS_S * 1000, text)


def lose_next_append(store, other):
    """Make `store` stale, so that its next append loses and becomes a post."""
    store.get("anything")
    other.increment("noise")


def test_p01_frozen_writer_does_not_block_other_writers(site):
    stopped, store = site.worker(), site.open()
    stopped.order("while True: store.increment('theirs')")
    for _ in range(10):
        before = store.get("theirs")
        wait_until(lambda before=before: store.get("theirs") != before)
        freeze(stopped.pid)
        store.increment("ours")
        stopped.send_signal(signal.SIGCONT)
    assert store["ours"] == b"10"
    assert connections(store) == 1


@pytest.mark.usefixtures("no_late_rows")
def test_p01_writer_frozen_mid_statement_with_large_posts_does_not_block_others(site, monkeypatch, broken):
    network = site.network()
    deaf, store = site.open(network), site.open()
    if broken:
        site.rewrite("exchange_1", "upto <= 24000", "true")
    deaf["key"] = b""
    site.prolong_posts(monkeypatch)
    add_post(site, NEWER + bytes(8 << 20))
    rows_before = site.count("log")
    errors_until(network.once("deaf"), deaf.set, "key", b"deaf")
    writing = "SELECT FROM pg_stat_activity WHERE wait_event = 'ClientWrite' AND strpos(query, %s) > 0"
    wait_until(lambda: site.sql(writing, site.schema) if broken else site.count("log") > rows_before)
    deaf.close(graceful=False)
    if broken:
        wait_until(lambda: "is slow to commit" in str(error_of(store.set, "key", b"other")))
    else:
        store["key"] = b"other"
    assert connections(store) == 1


@pytest.mark.uninstrumented  # instrumentation overhead would outweigh the latency
@pytest.mark.parametrize("size", [10, 100_000])
def test_p02_high_latency_instance_is_not_starved(site, monkeypatch, broken, size):
    """Of four writers, the one with triple the latency should make a tenth of the writes."""
    if broken:
        monkeypatch.setattr(copy.Copy, "may_evaluate", lambda *_: False)
    stores = [site.open(site.network(delay_s)) for delay_s in (0.045, 0.015, 0.015, 0.015)]
    total = 150 if size < 1000 else 60

    def write(store, turns):
        count = 0
        for _ in turns:
            store.set("key", bytes(size), timeout=HANG_S)
            count += 1
        return count

    def starves():
        with ThreadPoolExecutor(4) as pool:
            return next(pool.map(write, stores, [iter(range(total))] * 4)) < total / 13

    wait_until(lambda: starves() == broken, timeout_s=4 * HANG_S)  # retry if a stall skewed the result


def test_p03_posted_write_applies_once_despite_lost_replies_and_delays(site, monkeypatch, broken):
    if broken:
        monkeypatch.setattr(copy.Copy, "may_evaluate", lambda *_: True)
    network = site.network()
    store, other = site.open(network), site.open()

    def repeats_a_post():
        before = int(store.get("count", b"0"))
        for fault in ("unheard", "lose", 0.1):
            lose_next_append(store, other)
            connection = network.connections[-1]
            network.once(fault)
            store.increment("count")
            wait_until(connection.ended.is_set, "the first copy has arrived, if it ever does")
            for _ in range(3):
                other.increment("noise")
        return int(store["count"]) != before + 3

    assert wait_until(repeats_a_post) if broken else not repeats_a_post()  # retry if the post expired first


@pytest.mark.usefixtures("no_late_rows")
def test_p04_sent_write_raises_outcome_unknown_instead_of_timeout(site, monkeypatch, broken):
    if broken:
        monkeypatch.setattr(calls.Call, "mark_sent", lambda _: True)
    network = site.network()
    store, other = site.open(network), site.open()
    store.get("anything")
    errors = errors_until(network.once("deaf"), store.increment, "count")
    assert errors.count(OutcomeUnknown) == (0 if broken else 1)
    assert wait_until(lambda: other.get("count")) == b"1"


def test_p06_older_release_ignores_posts_from_a_newer_release(site, monkeypatch, broken):
    store = site.open()
    site.prolong_posts(monkeypatch)
    ledger = store._backend.instance.copy.ledger
    for number, release in enumerate((rows.REQUEST_FORMAT_VERSION, rows.REQUEST_FORMAT_VERSION + 1), 100):
        request = (
            commands.increment("known", 1)
            if release == rows.REQUEST_FORMAT_VERSION
            else commands.encode([b"NEW.COMMAND"])
        )
        post = rows.Post(number, ledger.epoch.version, ledger.number, 0, 1 << 60, request)
        add_post(site, release.to_bytes(2) + post.encode()[2:])
    if broken:
        monkeypatch.setattr(rows, "REQUEST_FORMAT_VERSION", rows.REQUEST_FORMAT_VERSION + 1)
    assert [store.increment("own") for _ in range(3)] == [1, 2, 3]
    answered = {
        one for (body,) in site.sql("SELECT body FROM @.log WHERE n > 0") for one in rows.Row.decode(body).answers
    }
    assert store["known"] == b"1"
    assert (101 in answered) == broken


@pytest.mark.parametrize(
    ("later", "named"),
    [
        (lambda body: b"\2" + body[1:], "a row in format 2"),
        (lambda body: body + rows.RECORD_HEADER.pack(99, 0), "a record of kind 99"),
        (lambda body: body + rows.RECORD_HEADER.pack(rows.Record.EFFECTS, 3) + b"\1\1\x7f", "unknown kind of effect"),
        (lambda body: body + rows.RECORD_HEADER.pack(200, 3) + b"new", None),
    ],
)
def test_unknown_mandatory_record_raises_newer_format(site, later, named):
    store = site.open()
    store["key"] = b"1"
    ledger = store._backend.instance.copy.ledger
    body = later(rows.Row(ledger.last.time_ms, ledger.last.skew_ms, ledger.last.ahead_ms).encode())
    site.sql("INSERT INTO @.log VALUES (%s, %s, %s)", ledger.number + 1, rows.chain_hash(ledger.hash, body), body)
    if named is None:
        assert store.increment("key") == 2
        return
    for call in (lambda: store.get("key"), lambda: store.get("key", max_age=60), site.open):
        with pytest.raises(NewerFormat, match=f"{named}.*upgrade this instance"):
            call()


def test_p10_no_reader_sees_the_old_value_after_a_write_returns(site, monkeypatch, broken):
    network, writer = site.network(), site.open()
    reader = site.open(network, read_mostly=["flags/"])
    if broken:
        monkeypatch.setattr(leases.Leases, "closes_in_s", lambda *_: 0)

    def reads_stale():
        network.point(site.server.port)
        writer["flags/a"] = b"old"
        await_lease(reader, "flags/a")
        reader.get("elsewhere")
        network.point()
        assert timed(writer.set, "flags/a", b"new") > 1.125 or broken
        return is_stale(reader, "flags/a")

    assert wait_until(reads_stale) if broken else not reads_stale()  # retry if the lease expired first


def test_p10_wait_for_lease_expiry_starts_after_the_closing_row_commits(site):
    writer, reader = site.open(), site.open(read_mostly=["flags/"])
    await_lease(reader, "flags/a")
    site.rewrite(
        "exchange_1",
        "fate := 'won';",
        "fate := 'won'; IF answered = '{}' AND length(new_body) < 70 THEN PERFORM pg_sleep(0.5); END IF;",
    )
    assert timed(writer.set, "flags/a", b"new") > 0.5 + 1.125


def test_p20_new_process_does_not_restart_the_wait_for_lease_expiry(site, monkeypatch, broken):
    with site.open(read_mostly=["flags/"]) as reader:
        await_lease(reader, "flags/a")
    if broken:
        monkeypatch.setattr(leases.Leases, "saw_closing_before", lambda *_: False)
    monkeypatch.setattr(leases, "now_ns", lambda: 0)  # freeze each instance's local timer

    def passes():
        with site.open() as store, contextlib.suppress(Timeout, OutcomeUnknown):
            return store.increment("flags/a", timeout=0.4)
        return False

    if broken:
        assert not any(passes() for _ in range(5))
    else:
        assert timed(wait_until, passes) > 1.125


@pytest.mark.parametrize(("passed_ms", "waits"), [(1125 + 250, True), (1125 + 499, True), (1125 + 500, False)])
def test_p20_inherited_lease_wait_allows_for_a_clock_jump(monkeypatch, passed_ms, waits):
    monkeypatch.setattr(leases, "now_ns", lambda: 0)
    closing = {b"flags/": rows.Prefix(rows.State.CLOSING, leases.LEASE_MS)}
    summary = rows.Row(5000, 0, 0, prefixes=closing, kinds=KINDS, seen_ms={b"flags/": 5000})
    replica, time = copy.Copy(KeyValueMachine(), ()), clock.GroupTime()
    asyncio.run(replica.load(1, b"", summary.encode(), None))
    time.record_round_trip(instant := clock.now(), instant)
    draft = drafts.Draft(replica, rows.Row(5000 + passed_ms, 0, 0), 0, time)
    draft.fill([rows.Post(7, 0, 1, 0, 10_000, commands.increment("flags/a", 1))], collects=False)
    assert (7 in draft.held, 7 in draft.row.answers) == (waits, not waits)


def test_p17_thirty_readers_do_not_starve_a_writer(site, monkeypatch, broken):
    writer, readers = site.open(), [site.open(read_mostly=["flags/"]) for _ in range(30)]
    await_lease(readers[-1], "flags/a")
    if broken:
        monkeypatch.setattr(leases, "ABANDONED_AFTER_LEASES", 0)
    stop = threading.Event()

    def read():
        while not stop.wait(0.02):
            for reader in readers:
                reader.get("flags/a")

    def starves():
        """Whether the write times out. It takes 1.1 s unless readers renew their leases."""
        try:
            writer.set("flags/a", b"", timeout=4)
        except Timeout, OutcomeUnknown:
            return True
        await_lease(readers[-1], "flags/a")
        return False

    (thread := threading.Thread(target=read)).start()
    try:
        if broken:
            wait_until(starves)
            return
        for value in (b"1", b"2", b"3"):
            writer["flags/a"] = value
            assert {reader["flags/a"] for reader in readers} == {value}
    finally:
        stop.set()
        thread.join()
