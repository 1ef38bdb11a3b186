"""A copy that is kept by a snapshot and a watch follows the store exactly, whichever commands write.

The test lists the store after each command. Replaying the watch's changes up to that listing's version must give that
listing. All watches must report the same changes, whether they ran all along, started late, or resumed from a cursor.
"""

import asyncio
import contextlib
import itertools
import random
import time
from typing import NamedTuple

import pytest
from tests.harness.waiting import HANG_S
from tests.integration.searches.redis_writes import FLUSHES, OTHERS, PARTIAL, templates

from tenure.errors import Compacted, Conflict, InvalidArgument

redis = pytest.importorskip("redis")

TYPES = "slhtzxpg"
SCRIPT = "for _, value in ipairs(ARGV) do redis.call('APPEND', KEYS[1], value) end"


class Step(NamedTuple):
    """A command, and the store after it. `changes` is what the command must cause, or None if only `state` is known."""

    command: object
    version: int
    state: dict[bytes, bytes]
    changes: list[tuple[bytes, bytes | None]] | None


class Writer:
    """Runs random commands on the keys under `prefix`, and on a few keys next to them."""

    def __init__(self, store, clients, seed):
        self.store, self.clients, self.random = store, clients, random.Random(seed)
        self.prefix, self.outside = b"%d/in/" % seed, b"%d/out/" % seed
        self.brief = self.prefix + b"brief/"  # keys that expire during the test, and are checked separately
        self.steps, self.state, self.brief_keys = [], {}, []
        self._numbers = itertools.count()

    def key(self, type="s"):
        if type == "k" or self.random.random() < 0.1:
            type = self.random.choice("ssss" + TYPES)
        name = b"%s%d" % (type.encode(), self.random.randrange(3 if type == "s" else 2))
        return (self.outside if self.random.random() < 0.1 else self.prefix) + name

    def value(self):
        return b"v%d" % next(self._numbers) + bytes(self.random.choice([0, 0, 0, 0, 0, 0, 0, 600]))

    def record(self, command, changes=None):
        while True:  # over a connection, an expiry can overtake the listing
            with contextlib.suppress(Conflict), self.store.snapshot() as now:
                self.state = {key: value for key, value in now.items(self.prefix) if not key.startswith(self.brief)}
                changes = changes and [(key, value) for key, value in changes if key.startswith(self.prefix)]
                self.steps.append(Step(command, now.version, self.state, changes))
                return

    def python_calls(self):
        return [self.set, self.set_many, self.delete, self.append, self.update, self.set_ttl, self.commit, self.expire]

    def call(self, method):
        try:
            changes = method(self.key())
        except InvalidArgument:  # the key holds a collection, or no number
            changes = []
        self.record(method.__name__, changes)

    def set(self, key):
        value = self.state.get(key, b"1") if self.random.random() < 0.3 else self.value()
        self.store.set(key, value, ex=self.random.choice([None, 1000]))
        return [(key, value)]

    def set_many(self, key):
        self.store.set_many(pairs := {key: self.value(), self.key("k"): self.value()})
        return list(pairs.items())

    def delete(self, key):
        self.store.delete(key) if self.random.random() < 0.5 else self.store.pop(key, None)
        return [(key, None)] if key in self.state else []

    def append(self, key):
        self.store.append(key, value := self.value())
        return [(key, self.state.get(key, b"") + value)]

    def update(self, key):
        value, choice = b"%d" % next(self._numbers), self.random.randrange(3)
        if choice == 0:
            return [(key, b"%d" % self.store.increment(key))]
        if choice == 1:
            return [(key, value)] if self.store.set_if_absent(key, value) else []
        return [(key, value)] if self.store.compare_and_set(key, self.state.get(key, b""), value) else []

    def set_ttl(self, key):
        is_removed = self.random.random() < 0.3
        is_changed = (
            self.store.persist(key) if is_removed else self.store.expire(key, ex=10_000 * next(self._numbers) + 5000)
        )
        return [(key, self.state[key])] if is_changed and key in self.state else []

    def commit(self, key):
        other, value = self.prefix + b"committed", self.value()
        self.store.run(lambda transaction: (transaction.delete(key), transaction.set(other, value)))
        return [(key, None)] * (key in self.state) + [(other, value)]

    def expire(self, _):
        self.brief_keys.append(key := self.brief + b"%d" % next(self._numbers))
        self.store.set(key, b"brief", px=self.random.randrange(1, 30))
        return []

    def fill(self, word):
        if word == "$dump":
            return self.clients[0].dump(self.key("k")) or b""
        fillers = {"$v": self.value, "$n": lambda: self.random.randrange(5), "$at": lambda: int(time.time()) + 5000}
        return fillers[word]() if word in fillers else self.key(word[1]) if word[0] == "$" else word

    def send(self, *templates):
        """Send one command, or several as a transaction or pipeline. Some go to database 1, whose keys can move."""
        client = self.clients[self.random.random() < (0.5 if "0" in templates[0][2:] and len(templates) == 1 else 0.1)]
        commands = [[self.fill(word) for word in template] for template in templates]
        pipeline = client.pipeline(transaction=len(commands) > 1 and self.random.random() < 0.5)
        for command in commands:
            pipeline.execute_command(*command)
        for reply in pipeline.execute(raise_on_error=False):
            assert not (isinstance(reply, Exception) and any(text in str(reply) for text in ("syntax", "arguments")))
        self.record(commands)

    def edit_atomically(self):
        """Change one key several times in one write, so that no listing can show the values in between."""
        key, values = self.prefix + b"edited", [self.value() for _ in range(3)]
        pipeline = self.clients[0].pipeline(transaction=True)
        pipeline.set(key, b"").eval(SCRIPT, 1, key, *values).setrange(key, 0, b"V").delete(key).execute()
        grown = list(itertools.accumulate(values))
        self.record("edit", [(key, value) for value in (b"", *grown, b"V" + grown[-1][1:], None)])

    def run_all(self):
        work = [(self.call, method) for method in self.python_calls() * 6]
        if self.clients:
            partial, every = templates(PARTIAL), templates(PARTIAL + OTHERS)
            work += [(self.send, template) for template in every + partial]
            work += [(self.send, *self.random.choices(every + 3 * partial, k=4)) for _ in range(15)]
            work += [(self.edit_atomically,)] * 2
        self.random.shuffle(work)
        for function, *arguments in work:
            function(*arguments)


def take_snapshot(writer):
    """Return a copy of the watched keys and its version. Meanwhile, keys change."""
    while True:
        with contextlib.suppress(Conflict), writer.store.snapshot() as snapshot:
            version = snapshot.version if writer.random.random() < 0.7 else None
            if writer.random.random() < 0.6:
                writer.call(writer.random.choice([writer.set, writer.delete]))
            return dict(snapshot.items(writer.prefix)), snapshot.version if version is None else version


def read_until(watch, last_key):
    with watch:
        return list(itertools.takewhile(lambda change: change.key != last_key, iter(lambda: watch.next(HANG_S), None)))


def check_replay(copy, changes, steps):
    assert all(one.place < other.place for one, other in itertools.pairwise(changes))
    pending = changes[::-1]
    for step in steps:
        caused = []
        while pending and pending[-1].version <= step.version:
            key, value, *_ = pending.pop()
            caused.append((key, value))
            if value is None:
                assert copy.pop(key, None) is not None, f"{step.command} reported the deletion of a missing key"
            else:
                copy[key] = value
        assert copy == step.state, step.command
        assert step.changes is None or caused == step.changes, step.command
    assert not pending


async def check_one_seed(store, clients, seed):
    writer = Writer(store, clients, seed)
    for _ in range(5):
        writer.call(writer.set)
    copy, version = take_snapshot(writer)
    live, expiries = store.watch(writer.prefix, after=version), store.watch(writer.brief, after=version)
    created_at = writer.steps[-1].version
    unawaited = store.aio.watch(writer.prefix)
    writer.call(writer.set)  # waits until that watch has started, which a Redis client's command would not
    writer.run_all()

    with expiries:
        seen = [expiries.next(HANG_S)[:2] for _ in range(2 * len(writer.brief_keys))]
    for key in writer.brief_keys:
        assert [value for changed, value in seen if changed == key] == [b"brief", None]
    store.set(last_key := writer.prefix + b"last", b"")

    changes = read_until(store.watch(writer.prefix, after=version), last_key)
    lasting = [change for change in changes if not change.key.startswith(writer.brief)]
    check_replay(copy, lasting, [step for step in writer.steps if step.version > version])
    assert read_until(live, last_key) == changes
    resumed = writer.random.randrange(len(changes))
    assert read_until(store.watch(writer.prefix, after=changes[resumed].place), last_key) == changes[resumed + 1 :]
    async with unawaited:
        for change in changes:
            if change.version > created_at:
                assert await unawaited.next(HANG_S) == change
        assert (await unawaited.next(HANG_S)).key == last_key
        if clients:
            clients[0].execute_command(*writer.random.choice(templates(FLUSHES)))
            with pytest.raises(Compacted):
                await unawaited.next(HANG_S)
            clients[0].flushall()
    store.delete(last_key, *store.keys(b"%d/" % seed))


def connect(address, database):
    client = redis.Redis.from_url(f"redis://{address}/{database}", socket_timeout=HANG_S)  # a retry would repeat writes
    client.response_callbacks.clear()  # the replies are not examined
    return client


def test_copy_from_a_snapshot_and_a_watch_follows_every_write(deployment, search):
    store, address = deployment
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(address, database)) for database in (0, 1) if address]
        search(lambda seed: asyncio.run(check_one_seed(store, clients, seed)), 2)


@pytest.mark.parametrize("kind", ["leader"])
def test_every_redis_command_that_writes_has_a_template(deployment):
    with redis.Redis.from_url(f"redis://{deployment[1]}") as client:
        writes = {name.upper() for name, facts in client.command().items() if "write" in facts["flags"]}
    covered = {template[0] for template in templates(f"{PARTIAL}{OTHERS}{FLUSHES}")}
    assert {name for name in writes - covered if not name.startswith("TENURE.")} == set()
