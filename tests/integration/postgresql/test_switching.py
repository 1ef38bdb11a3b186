"""An instance switches promptly, but only to a suitable server. Tokens keep increasing after a rollback."""

import threading

import pytest
from tests.harness import postgresql_operations as operations
from tests.harness.postgresql_server import Server, bouncer, url_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.sites import ENDLESS_S, await_timeout, connections, counts, token_of

from tenure.errors import InvalidArgument

psycopg = pytest.importorskip("psycopg", exc_type=ImportError)

from tenure._postgresql import address, author, session, tables  # noqa: E402


def failed_renewals(store):
    return store._backend.instance.tables.session._reconnects.failures


def renew(store):
    """Trigger a connection renewal."""
    store._backend.instance.tables.session._reconnect_at = 0
    store.get("key")


def moved(site):
    """Copy the store to a new server, and use it there. Returns that server."""
    green = site.stack.enter_context(Server(fsync="off"))
    operations.copy_database(site.server, green)
    with site.open(green, failover_pause_s=0) as store:
        store["key"] = b"green"
    return green


def url_of_both(first, second):
    return url_of(second.port).replace("@", f"@127.0.0.1:{first.port},")


@pytest.mark.parametrize("unfit", ["standby", "former primary", "empty", "full pooler"])
def test_connection_to_an_unsuitable_server_does_not_replace_a_working_one(own_site, stack, monkeypatch, unfit):
    own_site.open()["key"] = b"blue"
    primary = moved(own_site) if unfit == "former primary" else own_site.server
    name = own_site.network()
    name.point(primary.port)
    store = own_site.open(name, failover_pause_s=0)
    lock = store.lock("door", ttl=ENDLESS_S).acquire()
    if unfit == "full pooler":
        url = stack.enter_context(bouncer(primary, size=1))
        stack.enter_context(psycopg.connect(url)).execute("SELECT 1")  # its transaction stays open
        port = int(psycopg.conninfo.conninfo_to_dict(url)["port"])
        row_on = session.Session._fetch_row

        def impatient_with_new_ones(self, connection, text, growth):
            monkeypatch.setattr(session, "SILENCE_S", ENDLESS_S if connection is self._connection else 0.2)
            return row_on(self, connection, text, growth)

        monkeypatch.setattr(session.Session, "_fetch_row", impatient_with_new_ones)
    elif unfit == "former primary":
        port = own_site.server.port
    else:
        port = stack.enter_context(Server(primary if unfit == "standby" else None)).port
    name.targets = (port,)  # keeps existing connections
    renew(store)
    wait_until(lambda: failed_renewals(store))
    assert store.increment("count") == 1
    assert (connections(store), counts(store)["failures"], lock.lost.is_set()) == (1, 0, False)


def test_next_host_is_tried_after_rejecting_a_former_primary(own_site):
    """The first host is a former primary that has come back, and is writable."""
    own_site.open()["key"] = b"blue"
    green = moved(own_site)
    own_site.server.crash()
    store = own_site.open(url_of_both(own_site.server, green))
    assert store["key"] == b"green"
    own_site.server.start()
    operations.end_sessions(green)
    assert store["key"] == b"green"
    assert counts(store)["loads"] == 1


def test_slow_connection_attempt_does_not_block_quick_retries(site, monkeypatch):
    store = site.open(network := site.network())
    connect, attempts, is_over = psycopg.connect, [], threading.Event()

    def connect_or_hang(**parameters):
        attempts.append(parameters["connect_timeout"])
        if len(attempts) == 1:
            is_over.wait(HANG_S * 2)
        if len(attempts) < 4:
            raise psycopg.errors.ConnectionTimeout
        return connect(**parameters)

    monkeypatch.setattr(session, "BRIEF_ATTEMPT_INTERVAL_S", 0.05)
    monkeypatch.setattr(session.GrowingTimeout, "factor", 16)
    monkeypatch.setattr(psycopg, "connect", connect_or_hang)
    try:
        network.hang_up()
        assert store.get("key") is None
        assert attempts == [16 * address.CONNECT_TIMEOUT_S, *[address.CONNECT_TIMEOUT_S] * 3]
    finally:
        is_over.set()


def test_tokens_keep_increasing_after_a_migration_is_rolled_back(own_site, monkeypatch, broken):
    if broken:
        monkeypatch.setattr(author.Author, "_offer_seamless_epoch", lambda *_: None)
    with own_site.open() as store:
        token_of(store, "door")
    with own_site.open(moved(own_site), failover_pause_s=0) as store:
        seen = token_of(store, "door")
    with own_site.open() as writer, own_site.open() as store:
        writer["key"] = b"the first row after going back takes no lock"
        assert (token_of(store, "door") < seen) == broken


def test_tokens_keep_increasing_on_an_instance_that_was_idle_during_a_migration(own_site, monkeypatch):
    monkeypatch.setattr("tenure._postgresql.instance.MAX_SILENCE_S", 0)
    idle = own_site.open()
    token_of(idle, "door")
    with own_site.open(moved(own_site), failover_pause_s=0) as store:
        seen = token_of(store, "door")
    operations.end_sessions(own_site.server)
    assert token_of(idle, "door") > seen


def test_version_jump_does_not_disturb_watches_transactions_or_locks(site):
    store = site.open()
    store["key"] = b"0"
    store.lock("held", ttl=ENDLESS_S).acquire()
    with store.watch("key") as changes, store.transaction() as transaction:
        before = transaction["key"]
        site.sql("SELECT pg_sleep(0.01)")
        version = store.snapshot().version
        newcomer = site.open()
        assert token_of(newcomer, "door") > version + 1000
        transaction["copy"] = before
        newcomer["key2"] = b"1"
        assert next(changes).key == b"key2"
    assert (store["copy"], counts(store)["epochs"]) == (b"0", 1)
    assert newcomer.lock("held").owner() is not None


def test_version_is_bumped_even_if_new_instance_loses_every_append_race(site, monkeypatch):
    writer = site.open()
    site.prolong_posts(monkeypatch)
    newcomer = site.open()
    instance = newcomer._backend.instance
    exchange = instance.tables.exchange

    async def lose(*arguments):
        await writer.aio.increment("count")
        return await exchange(*arguments)

    writer.increment("count")
    monkeypatch.setattr(instance.tables, "exchange", lose)
    assert token_of(newcomer, "door") >= instance.author.arrived_ms * 1000
    assert counts(newcomer)["appends"] == 0


@pytest.mark.parametrize("is_owner", [True, False])
def test_renamed_schema_opens_as_a_separate_store_only_for_its_owner(site, is_owner):
    with site.open() as store:
        store["plan"] = b"kept"
    renamed = type(site)(site.server, site.stack)
    site.sql(f"ALTER SCHEMA @ RENAME TO {renamed.schema}")
    live = site.open()
    live["plan"] = b"live"
    if is_owner:
        kept = renamed.open()
        assert kept["plan"] == b"kept"
        del kept["plan"]
    else:
        renamed.sql(f"CREATE ROLE {renamed.name} LOGIN; GRANT USAGE ON SCHEMA @ TO {renamed.name}")
        with pytest.raises(InvalidArgument, match=r"was renamed.*tenure postgresql schema"):
            renamed.open(url_of(site.server.port, renamed.name))
    assert live["plan"] == b"live"


def test_open_rejects_an_old_server_version(site, monkeypatch):
    monkeypatch.setattr(address, "MIN_SERVER_VERSION", 10**7)
    with pytest.raises(InvalidArgument, match=r"not supported \(version \d+ lacks .*PostgreSQL 12 or later"):
        site.open()


@pytest.mark.parametrize(
    ("present", "lacking"), [("xmin", "no_such_column"), ("pg_advisory_xact_lock", "no_such_lock")]
)
def test_open_rejects_a_server_without_a_required_feature(site, monkeypatch, present, lacking):
    script = tables.script
    monkeypatch.setattr(tables, "script", lambda name: script(name).replace(present, lacking))
    with pytest.raises(InvalidArgument, match=rf"not supported \(.*{lacking}"):
        site.open()


def test_listing_does_not_write_for_expired_keys_outside_its_range(site, monkeypatch):
    monkeypatch.setattr(author, "EXPIRY_GRACE_MS", ENDLESS_S * 1000)
    store = site.open()
    store["flags/a"] = b"1"
    store.set("sessions/ada", b"", ex=0.05)
    with psycopg.connect(site.server.url) as slow_commit:  # simulate a missing synchronous standby
        slow_commit.execute(f"INSERT INTO {site.schema}.log SELECT max(n) + 1, '', '' FROM {site.schema}.log")
        slow_commit.execute("SELECT pg_sleep(0.1)")
        assert list(store.items("flags/")) == list(store.items(stop="sessions/ada")) == [(b"flags/a", b"1")]
        await_timeout("", lambda timeout: list(store.items("sessions/", timeout=timeout)), may_be_sent=True)
        slow_commit.rollback()
    assert list(store.items("sessions/")) == []
