"""`Place`: one store in a server, with the means to open it and to tamper with it."""

from __future__ import annotations

import time

from tests.harness.postgresql_proxy import PostgresqlProxy
from tests.harness.postgresql_server import new_name
from tests.harness.waiting import wait_until
from tests.integration.sharing.workers import Worker

import tenure


class Place:
    """All that it opens ends with `stack`."""

    def __init__(self, server, stack):
        self.server, self.stack, self.name = server, stack, new_name()
        self.schema = f"tenure_{self.name}"

    def url(self, via=None):
        return f"{getattr(via or self.server, 'url', via)}&name={self.name}"

    def open(self, via=None, **arguments):
        store = tenure.open(self.url(via), **arguments)
        self.stack.callback(store.close, graceful=False)
        return store

    def network(self, delay_s=0.0):
        return self.stack.enter_context(PostgresqlProxy(self.server.port, delay_s))

    def worker(self, via=None, launcher=(), arguments=""):
        worker = self.stack.enter_context(Worker(self.url(via), launcher))
        self.stack.callback(worker.kill)
        assert worker.do(f"store = tenure.open(directory, {arguments})") is None
        return worker

    def sql(self, text, *values):
        """`@` stands for the schema."""
        return self.server.sql(text.replace("@", self.schema), *values)

    def count(self, table):
        return self.sql(f"SELECT count(*) FROM @.{table}")[0][0]

    def rewrite(self, function, old, new):
        """Change the text of one of the schema's functions."""
        ((text,),) = self.sql(f"SELECT pg_get_functiondef('@.{function}'::regproc)")
        assert old in text
        self.server.sql(text.replace(old, new.replace("@", self.schema)))

    def shift_clock(self, by_s):
        """Step the clock that the store reads."""
        self.rewrite("clock_ms", "::bigint", f"::bigint + {int(by_s * 1000)}")


def statements(store):
    return store._backend.instance.tables.statements


def counts(store):
    return store._backend.instance.counts


def await_lease(store, key):
    """Read until a read comes from memory."""
    wait_until(lambda: (store.get(key), store._backend.leased_view(key.encode()))[1] is not None)


def timed(call, *arguments, **named):
    began = time.monotonic()
    call(*arguments, **named)
    return time.monotonic() - began


def is_free(store, name):
    """Whether the store can take the lock now. It keeps it."""
    try:
        store.lock(name).acquire(timeout=0)
    except tenure.errors.Timeout:
        return False
    return True
