"""Database administration scenarios: four kinds of restore, and migration by logical replication.

Each kind of restore is a context manager. It saves the store on entry, and puts that state back on exit.
"""

import contextlib

from tests.harness.postgresql_server import new_name
from tests.harness.waiting import wait_until

TABLES = ("log", "pieces", "posts", "snapshots")


def end_sessions(server):
    """Terminate all non-superuser connections to the `app` database."""
    text = "SELECT pid FROM pg_stat_activity WHERE datname = 'app' AND usename <> 'postgres'"
    pids = [pid for (pid,) in server.sql(text, database="postgres")]
    ending = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = ANY (%s)"
    wait_until(lambda: not server.sql(ending, pids, database="postgres"), "the sessions end")


def set_read_only(server, is_read_only):
    server.sql(f"ALTER DATABASE app SET default_transaction_read_only = {is_read_only}", database="postgres")
    end_sessions(server)


@contextlib.contextmanager
def pg_restore(server, schema):
    server.tool("pg_dump", "-Fc", "-n", schema, "-f", dump := server.folder / new_name())
    yield
    server.tool("pg_restore", "--clean", "--exit-on-error", dump)


@contextlib.contextmanager
def data_only(server, schema, emptying):
    server.tool("pg_dump", "-Fc", "--data-only", "-n", schema, "-f", dump := server.folder / new_name())
    yield
    server.sql(emptying)
    server.tool("pg_restore", "--data-only", "--exit-on-error", dump)


def data_after_truncate(server, schema):
    return data_only(server, schema, "TRUNCATE " + ", ".join(f"{schema}.{table}" for table in TABLES))


def data_after_delete(server, schema):
    """Restore after DELETE, so the table files are reused."""
    names = [f"{schema}.{table}" for table in TABLES]
    return data_only(server, schema, f"LOCK {', '.join(names)};" + "".join(f"DELETE FROM {name};" for name in names))


@contextlib.contextmanager
def template(server, _):
    """Restore from a template database, which keeps table OIDs."""
    server.sql("ALTER DATABASE app ALLOW_CONNECTIONS false", database="postgres")
    end_sessions(server)
    server.sql("CREATE DATABASE saved TEMPLATE app OWNER app", database="postgres")
    server.sql("ALTER DATABASE app ALLOW_CONNECTIONS true", database="postgres")
    yield
    server.sql("ALTER DATABASE app ALLOW_CONNECTIONS false", database="postgres")
    end_sessions(server)
    server.sql("DROP DATABASE app", database="postgres")
    server.sql("ALTER DATABASE saved RENAME TO app", database="postgres")


RESTORES = (pg_restore, data_after_truncate, data_after_delete, template)


def copy_database(source, target, *options):
    source.tool("pg_dump", *options, "-f", dump := source.folder / new_name())
    target.tool("psql", "-q", "-v", "ON_ERROR_STOP=1", "-f", dump)


def subscribe(blue, green):
    """Subscribe `green` to all tables of `blue`, which needs `wal_level=logical`."""
    copy_database(blue, green, "--schema-only")
    blue.sql("CREATE PUBLICATION move FOR ALL TABLES")
    source = f"host=127.0.0.1 port={blue.port} user=postgres dbname=app"
    green.sql(f"CREATE SUBSCRIPTION move CONNECTION '{source}' PUBLICATION move")


def await_subscriber(blue, green, *tables):
    """Wait until the tables' row counts match on both servers."""
    wait_until(lambda: green.sql("SELECT bool_and(srsubstate IN ('s', 'r')) FROM pg_subscription_rel") == [(True,)])
    for query in (f"SELECT count(*) FROM {table}" for table in tables):
        wait_until(lambda query=query: green.sql(query) == blue.sql(query), "the subscriber catches up")


def cut_over(blue, green, schema):
    """Make `blue` read-only, and `green` the primary."""
    set_read_only(blue, True)
    await_subscriber(blue, green, "orders")
    last = f"SELECT max(n) FROM {schema}.log"
    wait_until(lambda: green.sql(last) == blue.sql(last))
    green.sql("DROP SUBSCRIPTION move")
