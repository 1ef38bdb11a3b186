"""Errors give a cause and a fix, but no password. The store recovers once the cause is gone."""

import os
import subprocess

import pytest
from tests.harness.postgresql_server import PASSWORD, Server, new_folder, url_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import tenure as command
from tests.integration.postgresql.sites import ENDLESS_S, Site, await_timeout, timed

import tenure
from tenure.errors import DiskFull, InvalidArgument, Unauthorized


@pytest.mark.parametrize("shared", [False, True])
def test_wrong_password_or_missing_database_raises_in_open(site, caplog, shared):
    port = site.server.port
    with pytest.raises(Unauthorized, match="correct the user or the password") as wrong:
        tenure.open(url_of(port, "guarded:not-the-s3cret"), shared=shared)
    with pytest.raises(InvalidArgument, match="create it, or correct its name") as missing:
        tenure.open(url_of(port, f"guarded:{PASSWORD}", "other"), shared=shared)
    store = site.open(url_of(port, f"guarded:{PASSWORD}"), shared=shared)
    store["key"] = b""
    assert (
        "s3cret" not in f"{wrong.value!r} {missing.value!r} {store!r} {store._backend.monitor.overview()} {caplog.text}"
    )


def test_role_without_create_privilege_works_after_running_the_schema_script(site):
    role = f"Role-{site.name}"
    site.sql(f'CREATE ROLE "{role}" LOGIN')
    with pytest.raises(Unauthorized, match="tenure postgresql schema"):
        site.open(url_of(site.server.port, role))
    script = command("postgresql", "schema", "--name", site.name, "--role", role, timeout=HANG_S).stdout
    site.server.sql(script)
    site.server.sql(script)
    store = site.open(url_of(site.server.port, role))
    store["key"] = b"1"
    site.sql(f'REVOKE INSERT ON @.log FROM "{role}"')
    with pytest.raises(Unauthorized, match="permission is missing"):
        store.increment("key")
    assert store["key"] == b"1"
    site.server.sql(script)
    assert store.increment("key") == 2


@pytest.mark.parametrize("shared", [False, True])
def test_calls_time_out_until_the_server_becomes_reachable(site, shared):
    network = site.network()
    network.point()
    store = site.open(network, shared=shared)
    await_timeout("had no effect.*cannot be reached.*check that the server is running", store.set, "key", b"never")
    network.point(site.server.port)
    assert store.increment("key") == 1


def test_write_on_a_hung_connection_is_applied_exactly_once(site, monkeypatch):
    monkeypatch.setattr("tenure._postgresql.session.SILENCE_S", 3)
    network = site.network()
    store = site.open(network)
    network.once("deaf")
    assert timed(store.increment, "key") > 2.9
    assert store["key"] == b"1"


def test_running_instance_does_not_recreate_a_dropped_schema(site):
    store = site.open()
    site.sql("DROP SCHEMA @ CASCADE")
    await_timeout("schema has disappeared", store.get, "key")


def test_a_standby_is_refused_until_it_is_promoted(own_site, stack):
    own_site.open()["key"] = b"1"
    standby = stack.enter_context(Server(own_site.server))
    store = own_site.open(standby)
    await_timeout("is a standby: use the address of the primary", store.get, "key")
    standby.promote()
    assert store.increment("key") == 2


def test_full_disk_rejects_writes_but_allows_reads(own_site, stack):
    disk = new_folder()
    stack.callback(disk.rmdir)
    if os.getuid() or subprocess.run(["mount", "-t", "tmpfs", "-o", "size=12m", "tmpfs", disk], check=False).returncode:
        pytest.skip("only root can mount a small tmpfs")
    stack.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
    own_site.sql(f"CREATE TABLESPACE small OWNER app LOCATION '{new_folder(disk)}'")
    own_site.sql("ALTER ROLE app SET default_tablespace = small")
    store = own_site.open()
    store["key"] = b"before"
    with pytest.raises(OSError, match="No space"):
        (disk / "ballast").write_bytes(bytes(12 << 20))
    with pytest.raises(DiskFull, match="free up disk space"):
        store["key"] = os.urandom(100_000)
    assert store["key"] == b"before"
    (disk / "ballast").unlink()
    store["key"] = b"after"
    assert own_site.open()["key"] == b"after"


def test_acknowledged_writes_survive_a_crash_despite_unsafe_server_defaults(stack):
    defaults = {"synchronous_commit": "off", "wal_writer_delay": "10s", "default_transaction_isolation": "serializable"}
    site = Site(stack.enter_context(Server(**defaults)), stack)
    site.sql("CHECKPOINT")
    store = site.open(failover_pause_s=ENDLESS_S)
    with store.lock("door", ttl=ENDLESS_S) as held, store.watch("") as watch:
        assert [store.increment("key") for _ in range(20)][-1] == 20
        site.server.crash()
        site.server.start()
        assert site.open(failover_pause_s=ENDLESS_S).increment("key") == 21
        with store.lock("other", ttl=ENDLESS_S, timeout=HANG_S) as later:  # no failover pause after a restart
            assert later.token > held.token
        assert not held.lost.is_set()
        with pytest.raises(tenure.errors.Compacted):
            wait_until(lambda: list(watch))
    assert store._backend.instance.counts["losses"] == 0
