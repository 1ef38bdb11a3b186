"""Log trimming keeps the tables small without breaking instances. `conftest.py` explains `broken`."""

import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import wait_until
from tests.integration.postgresql.sites import ENDLESS_S, counts

from tenure.errors import OutcomeUnknown

psycopg = pytest.importorskip("psycopg", exc_type=ImportError)


from tenure._postgresql import author, calls, maintenance, tables  # noqa: E402


@pytest.fixture
def hurried(monkeypatch):
    """Cut log retention to 0.1 s, and snapshot after a few large writes."""
    monkeypatch.setattr(tables, "KEPT_MS", 100)
    monkeypatch.setattr(maintenance, "SNAPSHOT_BYTES", 100_000)


def cut_log(site, store):
    """Write until the current rows have been trimmed."""
    ((last,),) = site.sql("SELECT max(n) FROM @.log")
    wait_until(
        lambda: store.set("ballast", os.urandom(60_000)) or site.sql("SELECT min(n) FROM @.log")[0][0] > last + 1
    )


@pytest.mark.usefixtures("hurried")
def test_p19_first_write_after_log_trimming_has_a_known_outcome(site, monkeypatch, broken):
    if broken:
        monkeypatch.setattr(calls.Call, "mark_unsent", lambda _: None)
    unused, busy = site.open(), site.open()
    busy.set("count", b"41", ex=1000)
    unused.get("count")
    cut_log(site, busy)
    with pytest.raises(OutcomeUnknown) if broken else contextlib.nullcontext():
        assert unused.increment("count") == 42
    assert 900 < unused.ttl("count") < 1000
    assert (counts(unused)["loads"], counts(unused)["losses"]) == (2, 0)
    assert unused.state_hash == busy.state_hash == site.open().state_hash


@pytest.mark.usefixtures("hurried")
def test_p05_stale_instance_cannot_append_at_a_trimmed_position(site, broken):
    unused, busy = site.open(), site.open()
    if broken:
        site.rewrite(
            "exchange_1", f"FROM \"{site.schema}\".log WHERE n = after AND hash = decode(previous, 'base64') ON", "ON"
        )
        site.rewrite("exchange_1", "IF NOT FOUND THEN", "IF false THEN")
    cut_log(site, busy)
    unused["key"] = b"written"
    assert (busy.get("key") is None) == broken


@pytest.mark.usefixtures("hurried")
def test_failed_snapshot_is_retried_by_a_later_writer(site, monkeypatch):
    network = site.network()
    first, later = site.open(network), site.open()
    happened = network.once("lose", b'INSERT INTO "%b".snapshots' % site.schema.encode())
    with monkeypatch.context() as patch:
        patch.setattr(tables, "KEPT_MS", 60_000)  # keep `first` from retrying it
        for _ in range(2):
            first.set("ballast", os.urandom(60_000))
        wait_until(lambda: first.set("small", b"") or time.sleep(0.01) or happened.is_set())
        first.close()
    assert (site.count("snapshots"), site.count("pieces")) == (1, 1)
    time.sleep(0.2)  # let the attempt age past `KEPT_MS`
    later["key"] = b""
    wait_until(
        lambda: (
            site.count("snapshots") == 2
            and site.sql("SELECT id FROM @.pieces WHERE id > 0") == site.sql("SELECT id FROM @.snapshots WHERE n > 0")
        )
    )


def test_short_lived_program_finishes_its_snapshot_before_exiting(site):
    worker = site.worker()
    worker.do("for size in (8, 6, 5): store['large'] = bytes(size << 20)\nstore['small'] = b''")
    assert worker.finish() == 0
    assert site.count("snapshots") > 1
    assert len(site.open()["large"]) == 5 << 20


@pytest.mark.usefixtures("hurried")
def test_p18_steady_writes_leave_the_tables_bounded(site, monkeypatch, broken):
    if broken:
        monkeypatch.setattr(maintenance.Maintenance, "attempt_for", lambda *_: None)
    store = site.open()
    for number in range(600):
        store[f"key/{number % 10}"] = bytes(5000)
        time.sleep(0.002 * (number > 400))  # so that earlier snapshots get older than `KEPT_MS`
    store.close()
    assert (site.count("log") > 400) == broken
    assert site.count("snapshots") < 10


@pytest.mark.long
def test_p18_long_lock_wait_leaves_the_tables_bounded(site, monkeypatch, broken):
    """Simulates an hour's wait by reposting 1,000 times as fast."""
    monkeypatch.setattr(author, "REPOST_S", 0.0005)
    if broken:
        monkeypatch.setattr(maintenance.Maintenance, "note_posts", lambda *_: None)
    monkeypatch.setattr(maintenance, "SWEEP_POSTS", 100)
    monkeypatch.setattr(maintenance, "SWEEP_S", ENDLESS_S)
    holder, waiter = site.open(), site.open()

    def ends_ms(which):
        return site.sql(f"SELECT coalesce({which}(until_ms), 0) FROM @.posts WHERE topic <> 0")[0][0]

    with ThreadPoolExecutor(1) as pool, holder.lock("role", ttl=ENDLESS_S):
        waiting = pool.submit(waiter.lock("role").acquire)
        first_ms = wait_until(lambda: ends_ms("min"))
        wait_until(lambda: ends_ms("max") > first_ms + 5000)
        if broken:
            assert ends_ms("min") == first_ms
        else:
            wait_until(lambda: ends_ms("min") > first_ms + 2000)
        assert not waiting.done()
    assert site.count("log") < 10


@pytest.mark.long
def test_p16_long_transaction_does_not_make_polls_more_expensive(site, broken):
    store = site.open()
    if broken:  # simulate a design that updates a head row
        site.rewrite(
            "exchange_1", "fate := 'won';", "fate := 'won'; UPDATE @.snapshots SET made_ms = now_ms WHERE n = 0;"
        )
        site.rewrite("tail_1", "IF pg_is_in_recovery()", "PERFORM FROM @.snapshots WHERE n = 0; IF pg_is_in_recovery()")

    def pages_of_a_poll():
        ledger = store._backend.instance.copy.ledger
        poll = f"SELECT {site.schema}.tail_1({ledger.number}, '{tables.encode_base64(ledger.hash).decode()}')"
        with psycopg.connect(site.server.url, autocommit=True) as connection:
            connection.execute(poll)
            plan = connection.execute(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {poll}").fetchone()[0][0]["Plan"]
        return plan["Shared Hit Blocks"] + plan["Shared Read Blocks"]

    before = pages_of_a_poll()
    with psycopg.connect(site.server.url) as application:
        application.execute("SELECT txid_current()")
        for _ in range(1500):
            store.increment("count")
        assert (pages_of_a_poll() > before + 2) == broken  # allow for one more index level
