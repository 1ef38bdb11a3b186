"""Restores, copies and moves of the database, beside instances that run. The manual's section on operating it."""

from __future__ import annotations

import logging

import pytest
from tests.harness import postgresql_operations as operations
from tests.harness.postgresql_server import Server, url_of
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import tenure as command
from tests.integration.postgresql.places import ENDLESS_S, Place, await_timeout, counts, is_free, token_of

from tenure._api.locks.admission import Admission
from tenure.errors import InvalidArgument, Timeout

pytest.importorskip("psycopg")

from tenure._postgresql import tables, upkeep


def test_no_append_wins_until_the_log_has_its_primary_key(place):
    stores = [place.open(), place.open()]
    assert stores[0].increment("invoice") == 1
    place.sql("ALTER TABLE @.log DROP CONSTRAINT log_pkey")  # pg_restore adds keys last
    for store in (*stores, place.open()):
        await_timeout("no primary key", store.increment, "invoice", may_be_sent=True)
    place.sql("ALTER TABLE @.log ADD PRIMARY KEY (n)")
    assert [store.increment("invoice") for store in stores] == [2, 3]


@pytest.mark.parametrize("restore", operations.RESTORES, ids=lambda one: one.__name__)
def test_every_kind_of_restore_begins_an_epoch_although_no_instance_saw_the_lost_rows(request, restore):
    place = request.getfixturevalue("own_place" if restore is operations.template else "place")
    with place.open() as store:
        store["key"] = b"saved"
    with restore(place.server, place.schema), place.open() as store:
        store["key"] = b"undone"
        lost = token_of(store, "door")
    later = place.open(failover_pause_s=0.01)
    assert later["key"] == b"saved"
    assert token_of(later, "door") > lost
    assert later._backend.instance.copy.ledger.epoch.grants_from_ms, "a lost lock may still be held"


@pytest.mark.parametrize("emptying", ["TRUNCATE @.{}", "DELETE FROM @.{}"])
def test_an_instance_that_starts_during_a_data_only_restore_waits_for_it(place, emptying):
    with place.open() as store:
        store["key"] = b"saved"
    place.server.tool("pg_dump", "-Fc", "-a", "-n", place.schema, "-f", dump := place.server.folder / place.name)
    for table in operations.TABLES:
        place.sql(emptying.format(table))
    place.sql("VACUUM @.log")
    early = place.open()
    await_timeout("tables are empty", early.get, "key")
    place.server.tool("pg_restore", "--data-only", "--exit-on-error", dump)
    assert early["key"] == b"saved"


def test_a_semaphore_does_not_trust_a_listing_from_after_a_restore(place, monkeypatch):
    store, list_promptly = place.open(failover_pause_s=ENDLESS_S), Admission._list_promptly

    def list_after_a_restore(admission):
        with operations.pg_restore(place.server, place.schema):
            store["key"] = b"undone, like the renewal of another holder"
        assert store.get("key") is None
        return list_promptly(admission)

    monkeypatch.setattr(Admission, "_list_promptly", list_after_a_restore)
    with pytest.raises(Timeout, match="failover_pause_s"):
        store.semaphore("pool", 1, ttl=ENDLESS_S).acquire(timeout=0)


def test_rebuilding_the_tables_loses_no_lock_and_pauses_none(place):
    store = place.open(failover_pause_s=ENDLESS_S)
    with store.lock("door", ttl=ENDLESS_S) as held:
        place.sql("VACUUM FULL @.log, @.pieces, @.snapshots, @.posts")
        place.sql("REINDEX SCHEMA @")
        assert is_free(store, "other")
        assert not is_free(place.open(), "door")
        assert not held.lost.is_set()
    assert counts(store)["epochs"] == 1


@pytest.mark.parametrize("options", [(), ("--schema-only",)], ids=["whole", "schema only"])
def test_a_copy_for_staging_is_a_store_of_its_own(place, options):
    live = place.open()
    live["key"] = b"live"
    place.server.sql(f"CREATE DATABASE {place.name} OWNER app")
    place.server.tool("pg_dump", *options, "-n", place.schema, "-f", dump := place.server.folder / place.name)
    place.server.tool("psql", "-q", "-v", "ON_ERROR_STOP=1", "-d", place.name, "-f", dump)
    url = url_of(place.server.port, database=place.name)
    if options:
        with pytest.raises(InvalidArgument, match="create=False"):
            place.open(url, create=False)
    staging = place.open(url)
    assert staging.get("key") == (None if options else b"live")
    assert is_free(live, "door")
    assert staging.lock("door").owner() is None


@pytest.mark.parametrize("shared", [False, True])
def test_each_creation_is_logged_and_can_be_forbidden(place, caplog, shared):
    for url, arguments in ((place.server.url, {"create": False}), (f"{place.server.url}&create=no", {})):
        with pytest.raises(InvalidArgument, match=f"tenure postgresql schema --name {place.name}"):
            place.open(url, shared=shared, **arguments)
    assert not place.sql("SELECT FROM pg_namespace WHERE nspname = %s", place.schema)
    place.open(shared=shared)["key"] = b"1"
    assert place.open(shared=shared, create=False)["key"] == b"1"
    wait_until(
        lambda: [one for one in caplog.records if "was created" in one.message and one.levelno == logging.WARNING]
    )


def test_a_move_by_logical_replication(stack):
    blue = stack.enter_context(Server(wal_level="logical", fsync="off"))
    green = stack.enter_context(Server(wal_retrieve_retry_interval=100, fsync="off"))
    place = Place(blue, stack)
    name = place.network()
    store = place.open(name, failover_pause_s=0)
    blue.sql("CREATE TABLE orders (id int PRIMARY KEY)")
    operations.subscribe(blue, green)
    early = place.open(green)
    await_timeout("logical subscriber", early.get, "key")
    store["key"] = b"blue"
    before = token_of(store, "door")
    blue.sql("INSERT INTO orders VALUES (1)")
    operations.await_subscriber(blue, green, "orders", f"{place.schema}.log")
    name.point(green.port)
    await_timeout("logical subscriber", store.increment, "count", may_be_sent=True)
    early.close()
    operations.cut_over(blue, green, place.schema)
    assert store["key"] == b"blue"
    store["key"] = b"green"
    assert token_of(store, "door") > before
    epoch = store._backend.instance.copy.ledger.epoch
    name.point(blue.port)  # a stale answer of DNS
    await_timeout("former primary", store.get, "key")
    name.point(green.port)
    assert store["key"] == b"green"
    assert counts(store)["losses"] == 0
    assert store._backend.instance.copy.ledger.epoch == epoch
    assert "ERROR" not in green.log.read_text()


def test_a_primary_that_becomes_a_subscriber_takes_no_further_row(place):
    """As the old server does if replication is reversed after a move."""
    store = place.open()
    store["key"] = b"1"
    rows = place.count("log")
    place.sql("INSERT INTO pg_subscription_rel VALUES (0, '@.log'::regclass, 'r', NULL)")
    await_timeout("logical subscriber", store.increment, "key", may_be_sent=True)
    assert place.count("log") == rows
    place.sql("DELETE FROM pg_subscription_rel WHERE srrelid = '@.log'::regclass")


def test_a_former_primary_that_an_instance_had_never_met_does_not_replace_the_true_one(own_place, stack):
    old, new = own_place.server, stack.enter_context(Server(fsync="off"))
    own_place.open().close()
    operations.copy_database(old, new)
    name = own_place.network()
    name.point(new.port)
    store = own_place.open(name, failover_pause_s=0)
    store["key"] = b"new"
    old.crash()
    old.start()
    own_place.open().close()  # so the old server has the later epoch
    name.point(old.port)
    await_timeout("former primary", store.get, "key")
    with pytest.raises(Timeout):
        store.set("key", b"stray", timeout=0.1)
    name.point(new.port)
    assert store["key"] == b"new"
    assert counts(store)["losses"] == 0


@pytest.mark.parametrize("by", ["snapshots", "backup"])
def test_a_deleted_value_leaves_the_tables(place, monkeypatch, tmp_path, by):
    monkeypatch.setattr(tables, "KEPT_MS", 0)
    monkeypatch.setattr(upkeep, "SNAPSHOT_BYTES", 100_000)

    def is_stored():
        bodies = "SELECT body FROM @.log UNION ALL SELECT body FROM @.pieces"
        return place.sql(f"SELECT FROM ({bodies}) AS bodies WHERE position('forget-me' IN body) > 0")

    store = place.open()
    store["key"] = b"forget-me"
    del store["key"]
    assert is_stored()
    if by == "backup":
        store.close()
        assert command("backup", file := str(tmp_path / "file"), "--url", place.url(), timeout=HANG_S).returncode == 0
        place.sql("DROP SCHEMA @ CASCADE")
        assert command("restore", file, place.url(), timeout=HANG_S).returncode == 0
        assert not is_stored()
        return
    wait_until(lambda: store.set("ballast", bytes(60_000), timeout=HANG_S) or not is_stored())
