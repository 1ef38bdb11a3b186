"""PostgreSQL connection handling: timeouts, credentials, and keeping values out of the server's log."""

import base64
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness import postgresql_server
from tests.harness.postgresql_operations import end_sessions
from tests.harness.postgresql_server import Server, bouncer, url_of
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.postgresql.sites import ENDLESS_S, Site, await_timeout, connections, counts, error_of

import tenure
from tenure.errors import DiskFull, InvalidArgument, Refused, Unauthorized

psycopg = pytest.importorskip("psycopg", exc_type=ImportError)

from tenure._postgresql import address, maintenance, session, tables  # noqa: E402
from tenure._postgresql.errors import ServerError, Silence  # noqa: E402

SECRET = b"the-session-of-ada-lovelace"


def backends(site, condition="true"):
    return len(site.sql(f"SELECT FROM pg_stat_activity WHERE application_name = %s AND {condition}", site.name))


def named(site, url=None):
    return f"{url or site.server.url}&application_name={site.name}"


def test_statements_blocked_by_a_table_lock_do_not_pile_up(site, monkeypatch):
    store = site.open(named(site))
    monkeypatch.setattr(session, "SILENCE_S", 0.1)
    monkeypatch.setattr(session, "MAX_TIMEOUT_FACTOR", 2)
    with psycopg.connect(site.server.url) as maintenance:
        maintenance.execute(f"LOCK {site.schema}.log")
        wait_until(lambda: error_of(store.get, "key") and counts(store)["failures"] >= 5)
        wait_until(lambda: backends(site) <= 2)
    assert store.increment("key") == 1


def test_timeouts_grow_to_accommodate_a_slow_server(site, monkeypatch):
    network = site.network()
    store = site.open(network)
    monkeypatch.setattr(session, "SILENCE_S", 0.1)
    monkeypatch.setattr("tenure._postgresql.clock.MAX_SLACK_MS", 100)
    network.requests.delay_s = 0.25
    assert store.increment("key") == 1


def test_calls_succeed_through_a_saturated_connection_pooler(site, stack, monkeypatch):
    url = stack.enter_context(bouncer(site.server, size=1))
    store = site.open(url)
    monkeypatch.setattr(session, "SILENCE_S", 0.1)

    def application():
        with psycopg.connect(url, autocommit=True, prepare_threshold=None) as connection:
            while not is_over:
                connection.execute("SELECT pg_sleep(0.1)")

    is_over = False
    with ThreadPoolExecutor(4) as pool:
        try:
            for _ in range(4):
                pool.submit(application)
            wait_until(lambda: site.sql("SELECT FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(0.1)'"))
            assert [store.increment("key"), store["key"]] == [1, b"1"]
        finally:
            is_over = True


def test_connection_that_hangs_during_a_snapshot_is_replaced(site, monkeypatch):
    monkeypatch.setattr(maintenance, "SNAPSHOT_BYTES", 1000)
    network = site.network()
    store = site.open(network)
    monkeypatch.setattr(session, "SILENCE_S", 0.3)
    happened = network.once("deaf", b".pieces SELECT a")
    wait_until(lambda: store.set("key", bytes(5000)) or happened.is_set())
    store.set("key", b"", timeout=25)


def test_default_connect_timeout_backs_off_and_an_explicit_one_is_honoured(site, monkeypatch):
    given = []

    def connect(**parameters):
        given.append(parameters.get("connect_timeout"))
        raise psycopg.errors.ConnectionTimeout

    monkeypatch.setattr(psycopg, "connect", connect)
    store = site.open()
    wait_until(lambda: error_of(store.get, "key") and len(given) >= 3)
    store.close()
    assert given[:3] == [3, 6, 12]
    monkeypatch.setenv("PGCONNECT_TIMEOUT", "50")
    with pytest.raises(Silence):
        (target := address.Address(site.server.url, site.name)).connect()
    assert (given[-1], target.connect_timeout_s(1)) == (None, 50)


def test_connection_limit_error_is_diagnosed_only_once(site, monkeypatch):
    logins, diagnose = [], address.diagnose
    monkeypatch.setattr(address, "diagnose", lambda *given: logins.append(1) or diagnose(*given))
    monkeypatch.setattr(address, "CONNECT_TIMEOUT_S", ENDLESS_S)
    site.sql(f"CREATE ROLE {site.name} LOGIN CONNECTION LIMIT 0")
    target = address.Address(url_of(site.server.port, site.name), site.name)
    for _ in range(3):
        with pytest.raises(ServerError, match="no free connection"):
            target.connect()
    assert len(logins) == 1


def test_old_connection_is_used_until_its_replacement_is_ready(site, monkeypatch):
    network = site.network()
    store = site.open(named(site, network.url))
    monkeypatch.setattr(session, "RECONNECT_DELAY_S", 0.01)
    network.targets = ()
    for number in range(1, 30):
        store._backend.instance.tables.session.reconnect_soon()
        assert store.increment("key") == number
    assert (connections(store), counts(store)["failures"]) == (1, 0)
    network.targets = (site.server.port,)
    wait_until(lambda: store.increment("key") and connections(store) == 2)
    wait_until(lambda: backends(site) == 1)


def test_maintenance_never_writes_through_an_unverified_connection(site, monkeypatch):
    """The connection can be replaced after any statement, possibly by one to a logical subscriber."""
    monkeypatch.setattr(maintenance, "SNAPSHOT_BYTES", 1000)
    store, unchecked = site.open(), []
    instance = store._backend.instance
    exchange, step = instance.tables.exchange, instance.maintenance.step

    async def exchange_and_switch(*given):
        reply = await exchange(*given)
        if reply.has_won:
            await instance.tables.session.connect()
        return reply

    monkeypatch.setattr(instance.tables, "exchange", exchange_and_switch)
    monkeypatch.setattr(instance.maintenance, "step", lambda: unchecked.append(instance.installer.is_due) or step())
    wait_until(lambda: store.set("key", bytes(5000)) or instance.maintenance.snapshots)
    assert not any(unchecked)


def test_instance_reconnects_after_a_read_only_error(site, monkeypatch):
    monkeypatch.setattr(session, "RECONNECT_DELAY_S", 0.01)
    site.open()
    options = ["-c default_transaction_read_only=on"]  # first connection only

    def connect():
        return psycopg.connect(site.server.url, options=options.pop() if options else "")

    with tenure.open(connect, name=site.name) as store:
        assert wait_until(lambda: store.increment("key"), ignoring=Refused) == 1


@pytest.mark.parametrize("shared", [False, True])
def test_a_rotated_password_is_read_for_the_next_connection(own_site, tmp_path, monkeypatch, shared):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "password").write_text(postgresql_server.PASSWORD)
    store = own_site.open(f"{url_of(own_site.server.port, 'guarded')}&password_file=password", shared=shared)
    monkeypatch.chdir("/")
    own_site.sql("ALTER ROLE guarded PASSWORD 'second'")
    (tmp_path / "password").write_text("second\n")
    end_sessions(own_site.server)
    assert store.get("key") is None


@pytest.mark.parametrize("owns_database", [True, False])
def test_rotating_logins_share_the_store_through_a_common_role(site, owns_database):
    common = "app" if owns_database else f"{site.name}_all"
    if not owns_database:
        site.sql(f"CREATE ROLE {common}; GRANT CREATE ON DATABASE app TO {common}")
    for number in (1, 2):
        site.sql(f"CREATE ROLE {(login := f'{site.name}_{number}')} LOGIN IN ROLE {common}")
        with site.open(url_of(site.server.port, login)) as store:
            assert store.increment("key") == number
        site.sql(f"DROP ROLE {login}")  # fails if the login owns anything


def test_reassign_owned_lets_other_logins_share_the_store(site):
    first, second = (f"{site.name}_{number}" for number in (1, 2))
    site.sql(f"CREATE ROLE {first} LOGIN IN ROLE app; CREATE ROLE {second} LOGIN IN ROLE app")
    site.sql(f"CREATE SCHEMA @ AUTHORIZATION {first}")
    site.open(url_of(site.server.port, first))["key"] = b"1"
    with pytest.raises(Unauthorized, match="every database user that opens the store must be a member of ROLE"):
        site.open(url_of(site.server.port, second))
    site.sql(f"REASSIGN OWNED BY {first} TO app")
    assert site.open(url_of(site.server.port, second)).increment("key") == 2


def test_pg_stat_statements_stays_bounded_and_contains_no_values(stack):
    site = Site(stack.enter_context(Server(**{"pg_stat_statements.track": "all"})), stack)
    store = site.open()
    store["key"] = SECRET

    def texts_after(sizes):
        for size in sizes:
            store["key"] = SECRET * size
            piece = tables.Snapshot(1, b"", size, 0, b""), SECRET * size
            tenure._process.background.background().run(lambda: instance.tables.add_piece(*piece))  # noqa: B023
        return site.server.statement_texts()

    instance = site.open()._backend.instance
    few, many = texts_after(range(1, 4)), texts_after(range(100, 4100, 100))
    assert len(many) < len(few) + 20  # maintenance may add a few entries, but the 80 statements must not
    assert not [at for at in range(3) if base64.b64encode(SECRET[at : at + 21]).decode() in " ".join(many)]


def test_failed_writes_leak_no_values_into_the_server_log(site):
    store, instance = site.open(), site.open()._backend.instance
    with psycopg.connect(site.server.url) as slow_commit:
        slow_commit.execute(f"INSERT INTO {site.schema}.log SELECT max(n) + 1, '', '' FROM {site.schema}.log")
        await_timeout("is slow to commit", store.set, "key", SECRET, may_be_sent=True)
        slow_commit.rollback()
    site.sql("CREATE FUNCTION @.refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'")
    for table in ("log", "pieces"):
        site.sql(f"CREATE TRIGGER refuse BEFORE INSERT ON @.{table} EXECUTE FUNCTION @.refuse()")
    with pytest.raises(DiskFull):
        store["key"] = SECRET
    with pytest.raises(Exception, match="disk is full"):
        tenure._process.background.background().run(
            lambda: instance.tables.add_piece(tables.Snapshot(1, b"", 1, 0, b""), SECRET)
        )
    store.get("key")
    site.sql("DROP SCHEMA @ CASCADE")
    await_timeout("schema has disappeared", store.set, "key", SECRET, may_be_sent=True)
    log = site.server.log.read_bytes()
    assert not contains_secret(log)


def contains_secret(text):
    return any(base64.b64encode(SECRET[at : at + 21]) in text for at in range(3))


@pytest.mark.parametrize("copies", [1, 10_000])
def test_a_terminated_write_shows_its_value_neither_in_the_log_nor_in_the_activity(stack, copies):
    site = Site(stack.enter_context(Server()), stack)
    store = site.open()
    site.rewrite("exchange_1", "fate := 'won';", "fate := 'won'; PERFORM pg_advisory_xact_lock(1);")
    site.rewrite("exchange_1", "SET lock_timeout TO '200'", "")
    with psycopg.connect(site.server.url) as gate, ThreadPoolExecutor(1) as pool:
        gate.execute("SELECT pg_advisory_xact_lock(1)")
        writing = pool.submit(store.set, "key", SECRET * copies, timeout=HANG_S)
        terminate = "SELECT query, pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'advisory'"
        ((shown, _),) = wait_until(lambda: site.sql(terminate))
        gate.rollback()
        writing.result()
    log = site.server.log.read_bytes()
    assert "exchange_1" in shown
    assert b"terminating connection" in log
    assert not contains_secret(log + shown.encode())
    assert b"WARNING" not in log
    assert store["key"] == SECRET * copies


def test_a_disconnected_write_stays_out_of_the_server_log(stack):
    """The server sends a large reply while the statement still runs, and logs the statement if that fails."""
    site = Site(stack.enter_context(Server()), stack)
    site.open().close()
    site.rewrite("exchange_1", "fate := 'won';", "PERFORM pg_advisory_xact_lock(1); RETURN repeat('x', 10000000);")
    site.rewrite("exchange_1", "SET lock_timeout TO '200'", "")
    worker = site.worker(named(site))
    with psycopg.connect(site.server.url) as gate:
        gate.execute("SELECT pg_advisory_xact_lock(1)")
        worker.do(f"import threading; threading.Thread(target=store.set, args=('key', {SECRET})).start()")
        wait_until(lambda: backends(site, "wait_event = 'advisory'"))
        worker.kill()
    wait_until(lambda: not backends(site))
    log = site.server.log.read_bytes()
    assert b"could not send data to client" in log
    assert not contains_secret(log)


def test_writes_force_synchronous_commit_on(site):
    store = site.open(f"{site.server.url}&options=-c%20synchronous_commit%3Dremote_write")
    site.rewrite("exchange_1", "fate := 'won';", "fate := 'won'; ASSERT current_setting('synchronous_commit') = 'on';")
    assert store.increment("key") == 1
    assert "md5" not in tables.script("any"), "a server in FIPS mode refuses it"


@pytest.mark.parametrize(
    ("query", "complaint"),
    [
        ("sslmode=requird", "invalid sslmode"),
        ("target_session_attrs=master", "target_session_attrs"),
        ("connect_timeout=soon", "connect_timeout"),
        ("sslmode=require", "TLS cannot be used"),
        ("options=-c%20no_such%3D1", "no_such"),
        ("pgbouncer=true", "'pgbouncer': remove it"),
        ("schema=public", "'schema': remove it"),
        ("password=s3&cret=1", "^(?!.*cret)"),
    ],
)
def test_invalid_connection_parameter_raises_in_open(site, query, complaint):
    with pytest.raises(InvalidArgument, match=complaint):
        site.open(f"{site.server.url}&{query}")


def test_errors_are_recognized_with_localized_server_messages(stack, monkeypatch):
    postgresql_server.empty_data()
    monkeypatch.setattr(postgresql_server, "environment", lambda: {"PATH": os.environ["PATH"], "LANGUAGE": "de"})
    site = Site(stack.enter_context(Server(lc_messages="C.UTF-8", fsync="off")), stack)
    port = site.server.port
    with pytest.raises(Unauthorized) as refused:
        site.open(url_of(port, "guarded:wrong"))
    if "Passwort" not in str(refused.value):
        pytest.skip("this server has no translations, or this libc does not use them in the locale C.UTF-8")
    for url in (url_of(port, database="other"), f"{site.server.url}&options=-c%20no_such%3D1"):
        with pytest.raises(InvalidArgument):
            site.open(url)
    site.sql("ALTER ROLE app CONNECTION LIMIT 0")
    await_timeout("no free connection", site.open().get, "key")
