"""Reads work with a read-only database, a read-only role or a full disk."""

import asyncio
import contextlib
import dataclasses
import json

import pytest
from tests.harness import postgresql_operations as operations
from tests.harness.postgresql_server import Server, url_of
from tests.harness.waiting import HANG_S, collect_garbage, wait_until
from tests.integration.cli.processes import tenure as command
from tests.integration.postgresql.sites import ENDLESS_S, Site, await_lease, await_timeout, statements

from tenure._api.watching import watchers
from tenure.errors import DiskFull, Refused, Unauthorized


@dataclasses.dataclass
class Flags:
    size: int = 0


def read_only_database(site):
    site.sql(f'CREATE ROLE "{site.name}" LOGIN IN ROLE app')
    site.sql(f'ALTER ROLE "{site.name}" SET default_transaction_read_only = on')
    return url_of(site.server.port, site.name), Refused


def reading_role(site):
    site.sql(f'CREATE ROLE "{site.name}" LOGIN; GRANT USAGE ON SCHEMA @ TO "{site.name}"')
    site.sql(f'GRANT SELECT ON ALL TABLES IN SCHEMA @ TO "{site.name}"')
    return url_of(site.server.port, site.name), Unauthorized


def full_disk(site):
    site.sql("CREATE FUNCTION @.refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'")
    site.sql("CREATE TRIGGER refuse BEFORE INSERT ON @.log EXECUTE FUNCTION @.refuse()")
    return site.server.url, DiskFull


@pytest.mark.parametrize("obstacle", [read_only_database, reading_role, full_disk])
def test_reads_status_and_backup_work_without_write_access(site, tmp_path, obstacle):
    def leaves_its_session():
        """Return False if a stall let the writer record the expiry."""
        with site.open() as writer:
            driver = writer._backend.instance.copy.driver
            writer.json["flags/size"] = 3
            writer.lock("door", ttl=0.2).acquire()
            writer.set("sessions/ada", b"", ex=0.2)
        return driver.has_ttl_below(b"sessions/")

    wait_until(leaves_its_session)
    site.sql("SELECT pg_sleep(0.3)")
    site.rewrite("identity", "+ 1)", "+ 2)")  # simulate a server restart
    url, refusal = obstacle(site)
    rows = site.count("log")
    shared = obstacle is reading_role
    collect_garbage()  # free closed stores' address space, which is scarce under ThreadSanitizer
    store = site.open(url, read_mostly=["flags/"], shared=shared)
    assert store.json["flags/size"] == 3
    assert dict(store.items("flags/")) == {b"flags/size": b"3"}
    assert asyncio.run(store.aio.get("flags/size")) == b"3"
    assert len(store) == 2  # nobody can log the session's expiry
    assert store.settings("flags/", Flags).size == 3
    assert not store._backend.prefix_leases.covers(b"flags/")
    for call in (
        lambda: store.get("sessions/ada"),
        lambda: list(store.items("sessions/")),
        lambda: store.set("a", b""),
    ):
        with pytest.raises(refusal):
            call()
    status = command("status", "--json", site.url(url), timeout=2 * HANG_S)
    assert (status.returncode, json.loads(status.stdout)["error"]) == (0, None), status.stderr
    assert "keys" in json.loads(status.stdout)
    backup = command("backup", str(tmp_path / "file"), "--url", site.url(url), timeout=2 * HANG_S)
    assert backup.returncode == 0, backup.stderr
    assert site.count("log") == rows


@pytest.mark.parametrize("shared", [False, True])
def test_read_only_watch_raises_for_an_expiry_that_nobody_logs_and_then_continues(site, monkeypatch, shared):
    def leaves_its_heartbeat():
        """Return the version after the write, or 0 if a stall let the writer record the expiry."""
        with site.open() as writer, writer.transaction() as transaction:
            driver = writer._backend.instance.copy.driver
            transaction.set("alive/billing", b"yes", ex=0.5)
        return driver.has_ttl_below(b"alive/") and transaction.made

    monkeypatch.setattr(watchers, "CONFIRM_S", 0.1)
    monkeypatch.setattr(watchers, "EXPIRY_GRACE_S", 0.1)
    version = wait_until(leaves_its_heartbeat)
    reader = site.open(reading_role(site)[0], shared=shared)
    with reader.watch("alive/", after=version) as alive, reader.watch("other/", after=version) as other:
        for _ in range(2):
            with pytest.raises(Unauthorized):
                alive.next(HANG_S)
        site.open()["other/key"] = b""
        assert other.next(HANG_S).key == b"other/key"
        change = wait_until(lambda: alive.next(HANG_S), ignoring=Unauthorized)
        assert change[:2] == (b"alive/billing", None)


def test_read_only_watch_raises_for_expired_keys_that_a_brief_writer_left_behind(site, monkeypatch):
    monkeypatch.setattr(watchers, "CONFIRM_S", 0.1)
    monkeypatch.setattr(watchers, "EXPIRY_GRACE_S", 0.1)
    with site.open() as writer, writer.transaction() as transaction:
        for number in range(20_000):  # far more than one write removes
            transaction.set(f"alive/{number:05}", b"", px=1)
    with site.open() as writer:
        wait_until(lambda: writer.get("alive/19999") is None)
    reader = site.open(reading_role(site)[0])
    assert reader.get("alive/19999") is None
    # The watch must not stay silent. It gets the deletion instead of the error if a slow writer has removed all keys.
    with reader.watch("alive/19999", after=transaction.made) as alive, contextlib.suppress(Unauthorized):
        assert alive.next(HANG_S).value is None


def test_no_lease_is_used_after_a_restart_until_the_database_is_writable(stack):
    site = Site(stack.enter_context(Server(fsync="off")), stack)
    store = site.open(read_mostly=["flags/"])
    store["flags/a"] = b"1"
    await_lease(store, "flags/a")
    operations.set_read_only(site.server, True)
    site.server.crash()
    site.server.start()
    wait_until(lambda: store.get("other") or not store._backend.prefix_leases.covers(b"flags/"))
    before = statements(store)
    assert [store["flags/a"] for _ in range(10)] == [b"1"] * 10
    assert statements(store) >= before + 10
    operations.set_read_only(site.server, False)
    await_lease(store, "flags/a")


def test_read_only_instance_rejects_a_rewound_log_until_a_new_epoch_starts(site):
    with site.open() as writer:
        writer["key"] = b"old"
    url, _ = reading_role(site)
    with operations.data_after_truncate(site.server, site.schema), site.open() as writer:
        writer["key"] = b"new"
        reader = site.open(url)
        assert reader["key"] == b"new"
    await_timeout("lacks rows that this instance has already seen", reader.get, "key")
    site.open(failover_pause_s=ENDLESS_S)  # starts a new epoch
    assert reader["key"] == b"old"
