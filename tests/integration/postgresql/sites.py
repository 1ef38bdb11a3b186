"""Helpers to open and tamper with a PostgreSQL-backed store."""

import re
import time

import pytest
from tests.harness.postgresql_proxy import PostgresqlProxy
from tests.harness.postgresql_server import new_name
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import Worker

import tenure
from tenure.errors import OutcomeUnknown, Timeout

ENDLESS_S = 3600
SHORT_S = 0.3  # timeout for calls expected to fail


class Site:
    """One store on a server. `stack` closes everything that it opens."""

    def __init__(self, server, stack):
        self.server, self.stack, self.name = server, stack, new_name()
        self.schema = f"tenure_{self.name}"

    def url(self, via=None):
        return f"{getattr(via or self.server, 'url', via)}&name={self.name}"

    def open(self, via=None, **arguments):
        store = tenure.open(self.url(via), config=STABLE, **arguments)
        self.stack.callback(store.close, graceful=False)
        return store

    def network(self, delay_s=0.0):
        return self.stack.enter_context(PostgresqlProxy(self.server.port, delay_s))

    def worker(self, via=None, launcher=(), arguments=""):
        worker = self.stack.enter_context(Worker(self.url(via), launcher))
        self.stack.callback(worker.kill)
        worker.do(f"from tenure._postgresql import session; session.SILENCE_S = {ENDLESS_S}")
        config = f"tenure.Config(call_timeout_s={HANG_S})"
        assert worker.do(f"store = tenure.open(directory, config={config}, {arguments})") is None
        return worker

    def sql(self, text, *values):
        """Run SQL, replacing `@` with the schema name."""
        return self.server.sql(text.replace("@", self.schema), *values)

    def count(self, table):
        """Count rows, excluding the restore marker."""
        return self.sql(f"SELECT count(*) FROM @.{table}" + " WHERE id <> -1" * (table == "pieces"))[0][0]

    def rewrite(self, function, old, new):
        """Change the text of one of the schema's functions."""
        ((text,),) = self.sql(f"SELECT pg_get_functiondef('@.{function}'::regproc)")
        assert old in text
        self.server.sql(text.replace(old, new.replace("@", self.schema)))

    def prolong_posts(self, monkeypatch):
        """Extend the 1.5-second lifetime of posts, so that they survive stalls."""
        monkeypatch.setattr("tenure._postgresql.author.POST_MS", ENDLESS_S * 1000)
        self.rewrite("exchange_1", "now_ms + 1500", f"now_ms + {ENDLESS_S * 1000}")
        self.rewrite("exchange_1", "now_ms + 5000", f"now_ms + {ENDLESS_S * 2000}")

    def shift_clock(self, by_s):
        """Step the clock that the store reads."""
        self.rewrite("clock_ms", "::bigint", f"::bigint + {int(by_s * 1000)}")


def statements(store):
    return store._backend.instance.tables.statements


def connections(store):
    return store._backend.instance.tables.session.connections


def counts(store):
    return store._backend.instance.counts


def await_lease(store, key):
    """Read until the key is covered by a lease."""
    wait_until(lambda: (store.get(key), store._backend.prefix_leases.covers(key.encode()))[1])


def is_stale(reader, key):
    """Whether a reader that is cut off still has the value `old`."""
    try:
        return reader.get(key, timeout=0.05) == b"old"
    except Timeout:
        return False


def error_of(call, *arguments):
    with pytest.raises((Timeout, OutcomeUnknown)) as raised:
        call(*arguments, timeout=SHORT_S)
    return raised.value


def await_timeout(cause, call, *arguments, may_be_sent=False):
    """Retry a failing call until its `Timeout` names the cause. A stall can hide the cause.

    Set `may_be_sent` if the statement reaches the server, to also retry after an unknown outcome.
    """

    def names_cause():
        error = error_of(call, *arguments)
        assert isinstance(error, Timeout) or may_be_sent, error
        return isinstance(error, Timeout) and re.search(cause, str(error))

    wait_until(names_cause, f"a timeout says {cause!r}")


def errors_until(happened, call, *arguments):
    """Retry a failing call until it triggers the proxy's fault, and return the error types.

    A stall can make a call time out before it is sent.
    """
    errors = []
    wait_until(lambda: errors.append(type(error_of(call, *arguments))) or happened.is_set())
    return errors


def timed(call, *arguments, **named):
    began = time.monotonic()
    call(*arguments, **named)
    return time.monotonic() - began


def token_of(store, name):
    with store.lock(name, ttl=ENDLESS_S, timeout=HANG_S) as held:
        return held.token


def is_free(store, name):
    """Try to acquire the lock without waiting. It is not released."""
    try:
        store.lock(name).acquire(timeout=0)
    except Timeout:
        return False
    return True
