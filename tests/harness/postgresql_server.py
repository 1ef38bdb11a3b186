"""Real PostgreSQL servers and PgBouncers for tests, on loopback. Each has a database `app` that the role `app` owns.

Set `TENURE_POSTGRESQL` to the path of `postgres`. The default is the newest installed Debian version.
"""

import atexit
import contextlib
import functools
import itertools
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest
from tests.harness.ports import free_port
from tests.harness.processes import Process
from tests.harness.skips import lacking
from tests.harness.waiting import wait_until

HOW = "install PostgreSQL and PgBouncer (apt-get install postgresql pgbouncer), or set TENURE_POSTGRESQL"
PASSWORD = "s3cret-of-app"
SHARED = "tenure-tests-shared"  # marks the shared server's command line
SETTINGS = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "shared_buffers": "32MB",
    "shared_preload_libraries": "pg_stat_statements",
    "password_encryption": "scram-sha-256",  # the default from PostgreSQL 14
}
ACCESS = "host all guarded 127.0.0.1/32 scram-sha-256\nhost all,replication all 127.0.0.1/32 trust\n"
names = (f"s{os.getpid()}_{number}" for number in itertools.count())


def missing(what):
    lacking(f"{what} is missing: {HOW}")


def programs() -> Path:
    pytest.importorskip("psycopg", exc_type=ImportError)
    if given := os.environ.get("TENURE_POSTGRESQL"):
        return Path(given).parent
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda one: int(one.parts[-3]))
    return found[-1].parent if found else missing("PostgreSQL")


def unprivileged(*command):
    """Wrap a command to drop root, which PostgreSQL refuses, and to exit with the parent thread."""
    user = pwd.getpwnam("nobody")
    change = [f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"] if os.getuid() == 0 else []
    return ["setpriv", *change, "--pdeathsig=QUIT", *map(str, command)]


def environment():
    return {"PATH": os.environ["PATH"], "LC_ALL": "C"}  # omits the sanitizer's LD_PRELOAD


def new_folder(parent=None) -> Path:
    folder = Path(tempfile.mkdtemp(prefix="tenure-postgresql-", dir=parent))
    if os.getuid() == 0:
        shutil.chown(folder, "nobody")
    return folder


def run(*command):
    subprocess.run(unprivileged(*command), check=True, stdout=subprocess.DEVNULL, cwd="/", env=environment())


def url_of(port, user="app", database="app"):
    return f"postgresql://{user}@127.0.0.1:{port}/{database}?sslmode=disable&gssencmode=disable"


def await_answer(url, process):
    import psycopg

    def answers():
        assert process.poll() is None, process.describe()
        psycopg.connect(url).close()
        return True

    wait_until(answers, "the server answers", ignoring=psycopg.OperationalError)


@functools.cache
def empty_data() -> Path:
    """Run `initdb` once, and return a data directory for servers to copy."""
    initdb, folder, pid = programs() / "initdb", new_folder(), os.getpid()
    atexit.register(lambda: os.getpid() == pid and shutil.rmtree(folder, ignore_errors=True))
    run(initdb, "-D", folder / "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-sync")
    (folder / "data" / "pg_hba.conf").write_text(ACCESS)
    return folder / "data"


def version() -> int:
    """The servers' major version."""
    return int((empty_data() / "PG_VERSION").read_text())


class Server:
    """A running primary, or a standby of `source`, which it reaches at the port `via`."""

    def __init__(self, source=None, *, via=None, parent=None, **settings):
        self.port, self.folder = free_port(), new_folder(parent)
        self.data, self.log = self.folder / "data", self.folder / "log"
        self.url = url_of(self.port)
        kept_wal = {"wal_keep_size": "64MB"} if version() > 12 else {"wal_keep_segments": 4}
        self._settings = SETTINGS | kept_wal | settings
        self.process = None
        if source is None:
            run("cp", "-R", "--preserve=mode", empty_data(), self.data)
        else:
            address = ("-h", "127.0.0.1", "-p", via or source.port, "-U", "postgres")
            run(programs() / "pg_basebackup", "-D", self.data, *address, "-R", "-c", "fast", "--no-sync")
        self.start()
        if source is None:
            self.sql("CREATE ROLE app LOGIN", database="postgres")
            self.sql(f"CREATE ROLE guarded LOGIN PASSWORD '{PASSWORD}' IN ROLE app", database="postgres")
            self.sql("CREATE DATABASE app OWNER app", database="postgres")

    def start(self):
        options = [word for name, value in self._settings.items() for word in ("-c", f"{name}={value}")]
        command = unprivileged(programs() / "postgres", "-D", self.data, "-p", self.port, *options)
        self.process = Process(command, log=self.log, cwd="/", env=environment())
        await_answer(url_of(self.port, "postgres", "postgres"), self.process)

    def crash(self):
        """Stop the server without a checkpoint."""
        if self.process is not None:
            with self.process:
                self.process.stop(signal.SIGQUIT)

    def promote(self):
        self.sql("SELECT pg_promote()")

    def set(self, name, value):
        self.sql(f"ALTER SYSTEM SET {name} = '{value}'")
        self.sql("SELECT pg_reload_conf()")

    def sql(self, text, *values, database="app"):
        """Run a statement as the superuser, and return its rows."""
        import psycopg

        with psycopg.connect(url_of(self.port, "postgres", database), autocommit=True) as connection:
            cursor = connection.execute(text, values or None)
            return cursor.fetchall() if cursor.description is not None else None

    def statement_texts(self):
        """Return the non-superuser queries in `pg_stat_statements`."""
        self.sql("CREATE EXTENSION IF NOT EXISTS pg_stat_statements", database="postgres")
        query = "SELECT query FROM pg_stat_statements WHERE userid <> 'postgres'::regrole"
        return [text for (text,) in self.sql(query, database="postgres")]

    def tool(self, name, *arguments):
        """Run a client such as `pg_dump` on the database."""
        run(programs() / name, "-h", "127.0.0.1", "-p", self.port, "-U", "postgres", "-d", "app", *arguments)

    def close(self):
        self.crash()
        shutil.rmtree(self.folder, ignore_errors=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()


@functools.cache
def shared_server() -> Server:
    """Return the server shared by this process's non-destructive tests. Each uses its own store."""
    server, pid = Server(cluster_name=SHARED, fsync="off", max_connections=200), os.getpid()
    atexit.register(lambda: os.getpid() == pid and server.close())
    return server


def new_name() -> str:
    return next(names)


def new_store() -> str:
    """Return the URL of an empty store."""
    return f"{shared_server().url}&name={new_name()}"


@contextlib.contextmanager
def bouncer(server, size=3):
    """Yield the URL of a PgBouncer in transaction mode."""
    program = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin") or missing("PgBouncer")
    port, folder = free_port(), new_folder()
    (folder / "users").write_text('"app" ""\n')
    (folder / "settings").write_text(
        f"[databases]\napp = host=127.0.0.1 port={server.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n"
        f"listen_port = {port}\nunix_socket_dir =\nauth_type = trust\nauth_file = {folder / 'users'}\n"
        f"pool_mode = transaction\ndefault_pool_size = {size}\nmax_client_conn = 1000\nserver_login_retry = 0.2\n"
    )
    try:
        with Process(
            unprivileged(program, folder / "settings"), log=folder / "log", cwd="/", env=environment()
        ) as made:
            await_answer(url_of(port), made)
            yield url_of(port)
    finally:
        shutil.rmtree(folder, ignore_errors=True)
