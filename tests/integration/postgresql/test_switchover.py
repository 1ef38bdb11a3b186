"""With several hosts, an instance leaves a read-only server only for one that continues its log."""

import socket
from types import SimpleNamespace

import pytest
from tests.harness import postgresql_operations as operations
from tests.harness.postgresql_server import Server, url_of, version
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.sites import Site, connections, counts

from tenure.errors import Refused

pytest.importorskip("psycopg", exc_type=ImportError)

from tenure._postgresql import switchover, tables


@pytest.fixture(autouse=True)
def _eager_searches(monkeypatch):
    monkeypatch.setattr(switchover, "FIRST_SEARCH_WAIT_S", HANG_S)
    monkeypatch.setattr(switchover, "FIRST_PAUSE_S", 0.05)


def url_of_all(*servers, user="app"):
    return url_of(0, user).replace("127.0.0.1:0", ",".join(f"127.0.0.1:{one.port}" for one in servers))


def promote(standby, primary):
    ((position,),) = primary.sql("SELECT pg_current_wal_flush_lsn()")
    wait_until(lambda: standby.sql("SELECT pg_last_wal_replay_lsn() >= %s::pg_lsn", position) == [(True,)])
    standby.promote()


def make_read_only(server):
    """Reject writes through a server setting; a database setting would replicate."""
    server.set("default_transaction_read_only", "on")
    wait_until(lambda: server.sql("SHOW default_transaction_read_only") == [("on",)])


def test_instances_follow_a_switchover(own_site, stack, monkeypatch):
    site, old = own_site, own_site.server
    with site.open() as store:
        store["flag"] = b"old"
    site.sql(
        "CREATE ROLE reader LOGIN; GRANT USAGE ON SCHEMA @ TO reader; GRANT SELECT ON ALL TABLES IN SCHEMA @ TO reader"
    )
    new = stack.enter_context(Server(old))
    both = url_of_all(old, new)
    writer, reader = site.open(both), site.open(url_of_all(old, new, user="reader"))
    pinned = site.open(f"{both}&target_session_attrs=any")
    make_read_only(old)
    operations.end_sessions(old)
    assert [one["flag"] for one in (writer, reader, pinned)] == [b"old"] * 3
    with pytest.raises(Refused, match="after a switchover, point the address at the new primary"):
        writer["flag"] = b"refused"

    promote(new, old)
    wait_until(lambda: writer.increment("orders"), ignoring=Refused)
    writer["flag"] = b"new"
    wait_until(lambda: reader["flag"] == b"new")
    assert (counts(writer)["loads"], counts(reader)["losses"], pinned["flag"]) == (1, 0, b"old")
    assert site.open(both)["flag"] == b"new"

    before = connections(reader)
    operations.end_sessions(new)
    assert (reader["flag"], connections(reader)) == (b"new", before + 1)

    tail = tables.Tables.tail

    async def trimmed(self, after, row_hash):
        """Report a trimmed log only to the host search, which uses a separate connection."""
        reply = await tail(self, after, row_hash)
        return reply if self._run == self.session.row else reply._replace(outcome=b"cut")

    monkeypatch.setattr(tables.Tables, "tail", trimmed)
    assert site.open(both)["flag"] == b"new"


def test_instance_follows_the_documented_blue_green_upgrade(stack):
    blue, green = (stack.enter_context(Server(wal_level="logical", fsync="off")) for _ in range(2))
    site = Site(blue, stack)
    store = site.open(url_of_all(blue, green))
    store["flag"] = b"blue"
    blue.sql("CREATE TABLE orders (id int PRIMARY KEY)")
    operations.subscribe(blue, green)
    operations.cut_over(blue, green, site.schema)
    assert wait_until(lambda: store.increment("orders"), ignoring=Refused) == 1
    assert site.open(green).get_many(["flag", "orders"]) == [b"blue", b"1"]


def test_reader_follows_a_switchover_without_being_disconnected(own_site, stack):
    if version() < 14:
        pytest.skip("the server does not report the change, so the instance notices it at its next renewal")
    own_site.open()["flag"] = b"old"
    new = stack.enter_context(Server(own_site.server))
    reader = own_site.open(url_of_all(own_site.server, new))
    make_read_only(own_site.server)
    promote(new, own_site.server)
    own_site.open(new)["flag"] = b"new"
    wait_until(lambda: reader["flag"] == b"new")


def test_unresponsive_host_does_not_block_reads(site, stack, monkeypatch):
    site.open()["flag"] = b"old"
    site.sql(
        f"CREATE ROLE {site.name} LOGIN IN ROLE app; ALTER ROLE {site.name} SET default_transaction_read_only = on"
    )
    monkeypatch.setattr(switchover, "FIRST_SEARCH_WAIT_S", 0.05)
    silent = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    silent.settimeout(HANG_S)
    url = url_of_all(site.server, SimpleNamespace(port=silent.getsockname()[1]), user=site.name)
    store = site.open(f"{url}&connect_timeout={10 * round(HANG_S)}")
    assert store["flag"] == b"old"
    with silent.accept()[0]:
        assert store["flag"] == b"old"
        silent.close()


def test_instance_skips_writable_hosts_that_do_not_continue_its_log(own_site, stack):
    site, old = own_site, own_site.server
    other, copy = stack.enter_context(Server(fsync="off")), stack.enter_context(Server(fsync="off"))
    with site.open() as store:
        store["flag"] = b"early"
        operations.copy_database(old, copy)
        store["flag"] = b"old"
    make_read_only(old)

    def stays():
        store = site.open(url_of_all(old, other, copy))
        with pytest.raises(Refused):
            store["flag"] = b"refused"
        return store["flag"] == b"old"

    assert stays()
    assert other.sql("SELECT to_regnamespace(%s)", site.schema) == [(None,)]
    site.open(other)["flag"] = b"of another store"
    assert stays()
    copy.sql(f"DROP SCHEMA {site.schema} CASCADE")
    old.tool("pg_dump", "-n", site.schema, "-f", dump := old.folder / "dump")
    copy.tool("psql", "-q", "-f", dump)
    site.open(url_of_all(old, other, copy))["flag"] = b"new"
    assert site.open(copy)["flag"] == b"new"
