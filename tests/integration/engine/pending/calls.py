"""The calls that are pending while a member's state changes. Each runs in a thread, and can check its own outcome."""

import asyncio
import contextlib
import io
import socket
import threading
from functools import partial

from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Error, Wire

from tenure.errors import Closed, Compacted, MemberFailed, OutcomeUnknown, Refused
from tenure.migration.backup import Backup
from tenure.replicated import command

LONG_S = 10 * HANG_S  # the timeout of every call, so that a test fails before any call times out
PAUSE_S = 0.05
SCRIPT = "local n = redis.call('INCR', KEYS[1]) for i = 1, 300000 do end return n"  # long enough to be paused


class Counts:
    """A replicated class whose `add("poison")` raises only in the objects that `poisoned` lists."""

    def __init__(self):
        self.counts = {}

    @command
    def add(self, key):
        if key == "poison" and id(self) in poisoned:
            raise OSError("this fails on one member")
        self.counts[key] = self.counts.get(key, 0) + 1
        return self.counts[key]


poisoned: set[int] = set()


class Call:
    """A call in a thread.

    Attributes:
        is_on_victim: whether the call can only be served by the member whose state changes.
        error: what the call raised, or None.
    """

    def __init__(self, name, is_on_victim, function):
        self.name, self.is_on_victim = name, is_on_victim
        self.result = self.error = None
        self._thread = threading.Thread(target=self._run, args=(function,), name=name, daemon=True)
        self._thread.start()

    def _run(self, function):
        try:
            self.result = function()
        except Exception as error:  # noqa: BLE001 - the test checks it
            self.error = error

    @property
    def has_ended(self):
        return not self._thread.is_alive()

    def check_effect(self, witness):
        """Compare the outcome with what another member has stored."""

    def __repr__(self):
        return f"<{self.name}: {self.error or self.result if self.has_ended else 'pending'!r}>"


class Writes(Call):
    """Increments a counter repeatedly, until `stop` is set or a write fails."""

    def __init__(self, name, is_on_victim, increment, stop):
        self.acknowledged = 0
        super().__init__(name, is_on_victim, partial(self._write, increment, stop))

    def _write(self, increment, stop):
        while True:
            assert increment(self.name) == self.acknowledged + 1
            self.acknowledged += 1
            if stop.wait(PAUSE_S):
                return

    def check_effect(self, witness):
        unacknowledged = witness.count(self.name) - self.acknowledged
        assert unacknowledged in ((0, 1) if isinstance(self.error, OutcomeUnknown) else (0,)), self


class Reads(Call):
    """Reads the counter of `writes` repeatedly, and fails if a read misses an acknowledged write."""

    def __init__(self, name, is_on_victim, read, writes, stop):
        super().__init__(name, is_on_victim, partial(self._read, read, writes, stop))

    @staticmethod
    def _read(read, writes, stop):
        while True:
            acknowledged = writes.acknowledged
            assert int(read(writes.name) or 0) >= acknowledged, "a stale read"
            if stop.wait(PAUSE_S):
                return


class Acquisition(Call):
    """Waits for the lock, or the semaphore of one permit, that has the call's name."""

    def check_effect(self, witness):
        store = witness.store
        owners = store.semaphore(self.name, 1).owners() if "semaphore" in self.name else [store.lock(self.name).owner()]
        tokens = [owner.token for owner in owners if owner is not None]
        if self.error is None:
            assert tokens == [self.result.token], self
        elif not isinstance(self.error, OutcomeUnknown):
            assert tokens == [], self


class Pop(Call):
    """Waits for the only job of the list that has the call's name."""

    def check_effect(self, witness):
        assert self.error is not None or self.result == [self.name.encode(), b"job"]
        assert witness.redis("LLEN", self.name) == (self.error is not None), self


class Notification(Call):
    """Waits for a message or a change, and must end with `expected`."""

    def __init__(self, name, is_on_victim, function, expected):
        self._expected = expected
        super().__init__(name, is_on_victim, function)

    def check_effect(self, witness):
        assert self.error is not None or self.result == self._expected, self


class LearnerAddition(Call):
    """Adds member 4."""

    def check_effect(self, witness):
        if not isinstance(self.error, OutcomeUnknown):
            assert witness.has_learner(4) == (self.error is None), self


class RedisClient(Wire):
    """Raises tenure's errors for error replies and lost connections."""

    def __init__(self, engine):
        super().__init__(int(engine.redis_address.rpartition(":")[2]), LONG_S)

    def ask(self, *arguments):
        """Send a command, or wait for a message if there are no arguments."""
        try:
            reply = self.call(*arguments) if arguments else self.reply()
        except (EOFError, ConnectionError) as error:
            raise ConnectionLostError from error
        if isinstance(reply, Error):
            errors = {b"UNKNOWN": OutcomeUnknown, b"CLUSTERDOWN": Closed if b"closing" in reply else MemberFailed}
            raise errors.get(reply.split()[0], Refused)(reply.decode())
        return reply

    def hang_up(self):
        """End any call in another thread, which would make `close` wait."""
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)


class ConnectionLostError(OutcomeUnknown):
    """The member has closed a Redis client's connection."""


class Awaited:
    """Makes the calls of a store or a replicated object through its asyncio API, each in a new event loop."""

    def __init__(self, aio):
        self.aio = aio

    def __getattr__(self, name):
        async def call(*arguments, **named):
            return await getattr(self.aio, name)(*arguments, **named)

        return lambda *arguments, **named: asyncio.run(call(*arguments, **named))


def increment_in_transaction(store, key):
    def increment(transaction):
        count = int(transaction.get(key, b"0")) + 1
        transaction[key] = b"%d" % count
        return count

    return store.run(increment)


def acquire(store, name):
    maker = store.aio if isinstance(store, Awaited) else store
    wanted = maker.semaphore(name, 1, ttl=LONG_S) if "semaphore" in name else maker.lock(name, ttl=LONG_S)
    return (Awaited(wanted) if isinstance(store, Awaited) else wanted).acquire(timeout=LONG_S)


def watch_go(store):
    """Return the value of the key `go`, once it has been written."""

    async def next_async(after):
        async with store.aio.watch("go", after=after) as watch:
            return await watch.next(LONG_S)

    def next_change(after):
        if isinstance(store, Awaited):
            return asyncio.run(next_async(after))
        with store.watch("go", after=after) as watch:
            return watch.next(LONG_S)

    try:
        return next_change(0).value
    except Compacted:  # the member has installed a snapshot, so the watcher must start over
        wait_until(lambda: store.get("go"))
        return store.get("go")


def make_backup(engine):
    output = io.BytesIO()
    Backup(engine, LONG_S).write(output)
    assert output.getvalue().startswith(b"PK")
