"""Restoring, copying and moving the database while instances are running, as described in the manual."""

import logging

import pytest
from tests.harness import postgresql_operations as operations
from tests.harness.postgresql_server import Server, url_of
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import tenure as command
from tests.integration.postgresql.sites import ENDLESS_S, Site, await_timeout, counts, is_free, token_of

from tenure.errors import InvalidArgument, Timeout

pytest.importorskip("psycopg", exc_type=ImportError)

from tenure._postgresql import maintenance, tables


def test_writes_fail_until_the_log_table_has_its_primary_key(site):
    stores = [site.open(), site.open()]
    assert stores[0].increment("invoice") == 1
    site.sql("ALTER TABLE @.log DROP CONSTRAINT log_pkey")  # pg_restore adds keys last
    for store in (*stores, site.open()):
        await_timeout("no primary key", store.increment, "invoice", may_be_sent=True)
    site.sql("ALTER TABLE @.log ADD PRIMARY KEY (n)")
    assert [store.increment("invoice") for store in stores] == [2, 3]


@pytest.mark.parametrize("restore", operations.RESTORES, ids=lambda one: one.__name__)
def test_every_kind_of_restore_starts_a_new_epoch_even_with_no_instance_running(request, restore):
    site = request.getfixturevalue("own_site" if restore is operations.template else "site")
    with site.open() as store:
        store["key"] = b"saved"
    with restore(site.server, site.schema), site.open() as store:
        store["key"] = b"undone"
        lost = token_of(store, "door")
    later = site.open(failover_pause_s=0.01)
    assert later["key"] == b"saved"
    assert token_of(later, "door") > lost
    assert later._backend.instance.copy.ledger.epoch.grants_from_ms, "a lost lock may still be held"


@pytest.mark.parametrize("emptying", ["TRUNCATE @.{}", "DELETE FROM @.{}"])
def test_startup_waits_for_a_data_only_restore_to_finish(site, emptying):
    with site.open() as store:
        store["key"] = b"saved"
    site.server.tool("pg_dump", "-Fc", "-a", "-n", site.schema, "-f", dump := site.server.folder / site.name)
    for table in operations.TABLES:
        site.sql(emptying.format(table))
    site.sql("VACUUM @.log")
    early = site.open()
    await_timeout("tables are empty", early.get, "key")
    site.server.tool("pg_restore", "--data-only", "--exit-on-error", dump)
    assert early["key"] == b"saved"


@pytest.mark.parametrize("timeout", [0, 0.1, 1])
@pytest.mark.parametrize("kind", ["lock", "semaphore"])
def test_failover_pause_holds_back_locks_and_permits_and_is_no_lock_held(site, kind, timeout):
    store = site.open(failover_pause_s=ENDLESS_S)
    wanted = store.lock("pool") if kind == "lock" else store.semaphore("pool", 1)
    with operations.pg_restore(site.server, site.schema):
        store["key"] = b"undone, like the grant to another holder"
    assert store.get("key") is None
    with pytest.raises(Timeout, match="failover_pause_s"):
        wanted.acquire(timeout=timeout)


def test_vacuum_full_and_reindex_do_not_affect_locks(site):
    store = site.open(failover_pause_s=ENDLESS_S)
    with store.lock("door", ttl=ENDLESS_S) as held:
        site.sql("VACUUM FULL @.log, @.pieces, @.snapshots, @.posts")
        site.sql("REINDEX SCHEMA @")
        assert is_free(store, "other")
        assert not is_free(site.open(), "door")
        assert not held.lost.is_set()
    assert counts(store)["epochs"] == 1


@pytest.mark.parametrize("options", [(), ("--schema-only",)], ids=["whole", "schema only"])
def test_staging_copy_is_an_independent_store(site, options):
    live = site.open()
    live["key"] = b"live"
    site.server.sql(f"CREATE DATABASE {site.name} OWNER app")
    site.server.tool("pg_dump", *options, "-n", site.schema, "-f", dump := site.server.folder / site.name)
    site.server.tool("psql", "-q", "-v", "ON_ERROR_STOP=1", "-d", site.name, "-f", dump)
    url = url_of(site.server.port, database=site.name)
    if options:
        with pytest.raises(InvalidArgument, match="create=False"):
            site.open(url, create=False)
    staging = site.open(url)
    assert staging.get("key") == (None if options else b"live")
    assert is_free(live, "door")
    assert staging.lock("door").owner() is None


@pytest.mark.parametrize("shared", [False, True])
def test_schema_creation_is_logged_and_can_be_disabled(site, caplog, shared):
    for url, arguments in ((site.server.url, {"create": False}), (f"{site.server.url}&create=no", {})):
        with pytest.raises(InvalidArgument, match=f"tenure postgresql schema --name {site.name}"):
            site.open(url, shared=shared, **arguments)
    assert not site.sql("SELECT FROM pg_namespace WHERE nspname = %s", site.schema)
    site.open(shared=shared)["key"] = b"1"
    assert site.open(shared=shared, create=False)["key"] == b"1"
    wait_until(
        lambda: [one for one in caplog.records if "was created" in one.message and one.levelno == logging.WARNING]
    )


def test_store_can_be_migrated_by_logical_replication(stack):
    blue = stack.enter_context(Server(wal_level="logical", fsync="off"))
    green = stack.enter_context(Server(wal_retrieve_retry_interval=100, fsync="off"))
    site = Site(blue, stack)
    name = site.network()
    store = site.open(name, failover_pause_s=0)
    blue.sql("CREATE TABLE orders (id int PRIMARY KEY)")
    operations.subscribe(blue, green)
    early = site.open(green)
    await_timeout("logical subscriber", early.get, "key")
    store["key"] = b"blue"
    before = token_of(store, "door")
    blue.sql("INSERT INTO orders VALUES (1)")
    operations.await_subscriber(blue, green, "orders", f"{site.schema}.log")
    name.point(green.port)
    await_timeout("logical subscriber", store.increment, "count", may_be_sent=True)
    early.close()
    operations.cut_over(blue, green, site.schema)
    assert store["key"] == b"blue"
    store["key"] = b"green"
    assert token_of(store, "door") > before
    epoch = store._backend.instance.copy.ledger.epoch
    name.point(blue.port)  # simulate stale DNS
    await_timeout("former primary", store.get, "key")
    name.point(green.port)
    assert store["key"] == b"green"
    assert counts(store)["losses"] == 0
    assert store._backend.instance.copy.ledger.epoch == epoch
    assert "ERROR" not in green.log.read_text()


def test_primary_that_becomes_a_subscriber_rejects_writes(site):
    """This happens when replication is reversed after a migration."""
    store = site.open()
    store["key"] = b"1"
    rows = site.count("log")
    site.sql("INSERT INTO pg_subscription_rel VALUES (0, '@.log'::regclass, 'r', '0/0')")
    await_timeout("logical subscriber", store.increment, "key", may_be_sent=True)
    assert site.count("log") == rows
    site.sql("DELETE FROM pg_subscription_rel WHERE srrelid = '@.log'::regclass")


def test_instance_rejects_a_former_primary_it_has_never_connected_to(own_site, stack):
    old, new = own_site.server, stack.enter_context(Server(fsync="off"))
    own_site.open().close()
    operations.copy_database(old, new)
    name = own_site.network()
    name.point(new.port)
    store = own_site.open(name, failover_pause_s=0)
    store["key"] = b"new"
    old.crash()
    old.start()
    own_site.open().close()  # so the old server has the later epoch
    name.point(old.port)
    await_timeout("former primary", store.get, "key")
    with pytest.raises(Timeout):
        store.set("key", b"stray", timeout=0.1)
    name.point(new.port)
    assert store["key"] == b"new"
    assert counts(store)["losses"] == 0


@pytest.mark.parametrize("by", ["snapshots", "backup"])
def test_deleted_value_is_purged_by_snapshots_or_by_backup_and_restore(site, monkeypatch, tmp_path, by):
    monkeypatch.setattr(tables, "KEPT_MS", 0)
    monkeypatch.setattr(maintenance, "SNAPSHOT_BYTES", 100_000)

    def is_stored():
        bodies = "SELECT body FROM @.log UNION ALL SELECT body FROM @.pieces"
        return site.sql(f"SELECT FROM ({bodies}) AS bodies WHERE position('forget-me' IN body) > 0")

    store = site.open()
    store["key"] = b"forget-me"
    del store["key"]
    assert is_stored()
    if by == "backup":
        store.close()
        assert command("backup", file := str(tmp_path / "file"), "--url", site.url(), timeout=HANG_S).returncode == 0
        site.sql("DROP SCHEMA @ CASCADE")
        assert command("restore", file, site.url(), timeout=HANG_S).returncode == 0
        assert not is_stored()
        return
    wait_until(lambda: store.set("ballast", bytes(60_000), timeout=HANG_S) or not is_stored())
