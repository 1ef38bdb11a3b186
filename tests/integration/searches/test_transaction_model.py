"""Random calls on transactions, snapshots and listings, with misuse and caught errors, agree with a plain model.

The model is the list of states that the store has had, each a dictionary. Every result of a reader becomes a predicate
on a state, and one state must satisfy all of them: the one at which the reader began or, over a connection, a later
one. If a transaction commits writes, the newest state must satisfy them.
"""

import asyncio
import contextlib
import contextvars
import itertools
import random
from bisect import bisect_right
from functools import partial
from unittest import mock

import pytest
from tests.harness.product_timeouts import short_turns  # noqa: F401 - a fixture

from tenure.errors import Closed, Conflict, InvalidArgument, Timeout

NAMES = [b"", b"\0", b"a", b"a\0", b"a\xff", b"a\xff\xff", b"b", b"\xff", *(b"a/%02d" % n for n in range(80))]
PREFIXES = [b"", b"", b"a", b"a/", b"a/1", b"a\xff", b"\xff", b"none"]
END = object()

caller = contextvars.ContextVar("caller", default=None)


class Abort(Exception):
    """The program's own error."""


class World:
    """A store, the states that its keys under `root` have had, and the source of randomness."""

    def __init__(self, store, kind, seed, loop):
        self.store, self.is_remote, self.loop = store, kind == "connection", loop
        self.random, self.root = random.Random(seed), b"%d/" % seed
        self.states, self.versions = [{}], [0]
        self._numbers = itertools.count()
        self.write({self.root + name: self.value() for name in NAMES if self.chance(0.8)})

    def chance(self, probability):
        return self.random.random() < probability

    def key(self):
        return self.root + self.random.choice(NAMES[:12] if self.chance(0.6) else NAMES)

    def value(self):
        return b"" if self.chance(0.05) else b"%d" % next(self._numbers)

    def record(self, writes, version):
        if version:
            self.states.append({key: value for key, value in (self.states[-1] | writes).items() if value is not None})
            self.versions.append(version)

    def write(self, writes=None):
        """Write as another client."""
        writes = writes or {self.key(): self.value() if self.chance(0.6) else None for _ in range(2)}
        with self.store.transaction() as transaction:
            for key, value in writes.items():
                transaction.delete(key) if value is None else transaction.set(key, value)
        self.record(writes, transaction.made)

    @contextlib.contextmanager
    def maybe_outage(self):
        """Sometimes make every read that needs the group time out."""
        with contextlib.ExitStack() as stack:
            if self.chance(0.2):
                for name in ("query", "query_async", "fence_async"):
                    backend = self.store._groups.sole_backend
                    stack.enter_context(mock.patch.object(backend, name, side_effect=Timeout("an outage")))
            with contextlib.suppress(Timeout):
                yield


class Reader:
    """The model of one snapshot, transaction or listing of the store."""

    def __init__(self, world):
        self.world, self.began = world, len(world.states) - 1
        self.facts, self.writes, self.written, self.listings = [], {}, [], []
        self.version, self.has_conflicted = None, False

    def learn(self, fact):
        """Add a predicate on the position of a state in `world.states`."""
        self.facts.append(fact)
        self.check_consistency()

    def check_consistency(self):
        last = len(self.world.states) if self.world.is_remote else self.began + 1
        positions = range(self.began, last)
        if self.version is not None:
            positions = {bisect_right(self.world.versions, self.version) - 1}.intersection(positions)
        assert any(map(self.fits, positions)), "no single state explains the results"

    def fits(self, position):
        return all(fact(position) for fact in reversed(self.facts))

    def is_overtaken(self):
        return len(self.world.states) > self.began + 1

    @contextlib.contextmanager
    def catching_errors(self):
        try:
            with self.world.maybe_outage():
                yield
        except Conflict:
            assert self.world.is_remote
            assert self.is_overtaken()
            self.has_conflicted = True

    def saw(self, key, value):
        if key in self.writes:
            assert value == self.writes[key]
        else:
            self.learn(lambda position: self.world.states[position].get(key) == value)

    def wrote(self, key, value):
        self.writes[key] = value
        self.written.append(key)

    def saw_version(self, version):
        assert self.version in {None, version}
        self.version = version
        self.check_consistency()

    def read(self, view):
        """Make one random call that snapshots and transactions have in common."""
        world, choice = self.world, self.world.random.random()
        if choice < 0.15:
            world.write()
            return
        with self.catching_errors():
            if choice < 0.4:
                self.saw(key := world.key(), view.get(key))
            elif choice < 0.42:  # more reads than a connection sends in full
                for name in NAMES[world.random.randrange(20) :]:
                    self.saw(world.root + name, view.get(world.root + name))
            elif choice < 0.5:
                self.saw_version(view.version)
            elif choice < 0.7 or not self.listings:
                self.listings.append(Listing(self, view))
        if choice >= 0.6 and self.listings:
            world.random.choice(self.listings).advance(world.random.choice([1, 1, 3, 32, 100]))


class Listing:
    """A listing with random arguments, and how far it has been read."""

    def __init__(self, reader, source):
        world = reader.world
        self.reader, self.began = reader, len(reader.written)
        self.prefix, self.has_values, self.options = world.root + world.random.choice(PREFIXES), world.chance(0.7), {}
        if self.has_values:
            drawn = {
                "start": world.key(),
                "stop": world.key() if world.chance(0.9) else b"",
                "reverse": True,
                "limit": world.random.choice([0, 1, 2, 32, 33, 50]),
            }
            self.options = {name: value for name, value in drawn.items() if world.chance(0.3)}
        self.rows = source.items(self.prefix, **self.options) if self.has_values else source.keys(self.prefix)
        self.last, self.count, self.is_over = None, 0, False

    def comes_before(self, key, other):
        return key > other if self.options.get("reverse") else key < other

    def remaining_keys(self):
        return [
            key
            for key in (self.reader.world.root + name for name in NAMES)
            if key.startswith(self.prefix)
            and self.options.get("start", b"") <= key < self.options.get("stop", b"\xff")
            and (self.last is None or self.comes_before(self.last, key))
        ]

    def take(self):
        if hasattr(self.rows, "__anext__"):
            return self.reader.world.loop.run(take_async(self.rows))
        return next(self.rows, END)

    def advance(self, steps):
        with self.reader.catching_errors():
            for _ in range(steps):
                self.check(self.take())
                if self.is_over:
                    break

    def check(self, row):
        reader = self.reader
        if self.is_over or self.count == self.options.get("limit"):
            self.is_over = True
            assert row is END
            return
        skipped = self.remaining_keys()
        if row is END:
            self.is_over = True
        else:
            key = row[0] if self.has_values else row
            assert key in skipped
            skipped = [other for other in skipped if self.comes_before(other, key)]
            self.last, self.count = key, self.count + 1
            if self.has_values:
                reader.saw(*row)
            elif key in reader.writes:
                assert reader.writes[key] is not None
            else:
                reader.learn(lambda position: key in reader.world.states[position])
        for other in set(skipped) - set(reader.written[self.began :]):  # a listing may miss the writes that follow it
            reader.saw(other, None)


async def take_async(rows):
    return await anext(rows, END)


class Attempt(Reader):
    """The model of one attempt of a transaction."""

    is_closed = False

    def play(self, transaction):
        world = self.world
        self.transaction, may_write = transaction, world.chance(0.8)
        for _ in range(world.random.randrange(12)):
            if world.chance(0.05):
                with pytest.raises(InvalidArgument), transaction:
                    pass
            elif may_write and world.chance(0.4):
                self.write(transaction, world.key())
            else:
                self.read(transaction)
        if world.chance(0.05):
            transaction.close()
            self.is_closed = True
        if world.chance(0.1):
            raise Abort

    def write(self, transaction, key):
        choice = self.world.random.random()
        with self.catching_errors():
            if choice < 0.4:
                transaction[key] = value = self.world.value()
                self.wrote(key, value)
            elif choice < 0.6:
                transaction.delete(key)
                self.wrote(key, None)
            elif choice < 0.7:
                with pytest.raises(InvalidArgument):
                    transaction.set(key, b"never", ex=-1)
            elif choice < 0.85:
                self.saw(key, value := transaction.pop(key, None))
                if value is not None:
                    self.wrote(key, None)
            elif (value := transaction.get(key)) is None:
                self.saw(key, None)
                with pytest.raises(KeyError):
                    del transaction[key]
            else:
                self.saw(key, value)
                del transaction[key]
                self.wrote(key, None)

    def ended_normally(self):
        if not self.is_closed:
            assert not self.has_conflicted, "the transaction succeeded although a read had failed"
            if self.writes:
                assert self.fits(len(self.world.states) - 1), "the transaction committed what it had read earlier"
                self.world.record(self.writes, self.transaction.made)

    def check_leftovers(self):
        for call in (self.transaction.get, self.transaction.delete, self.transaction.keys):
            with pytest.raises(Closed):
                call(self.world.key())
        for listing in self.listings:
            if not self.writes:
                listing.advance(100)
            elif not listing.is_over and listing.count != listing.options.get("limit"):
                for _ in range(2):
                    with pytest.raises(Closed):
                        listing.take()


def use_block(world):
    transaction = world.store.transaction()
    is_async = not world.is_remote and world.chance(0.3)

    async def enter_async(attempt):
        async with transaction:
            attempt.play(transaction)

    for _ in range(world.random.choice([1, 1, 2])):
        attempt = Attempt(world)
        try:
            if is_async:
                world.loop.run(enter_async(attempt))
            else:
                with transaction:
                    attempt.play(transaction)
        except Abort:
            pass
        except Conflict:
            assert attempt.is_overtaken()
        else:
            attempt.ended_normally()
        attempt.check_leftovers()


def run_somehow(world, function):
    if world.chance(0.5):
        return world.store.run(function)

    async def request():
        return await world.store.aio.run(function)

    return world.loop.run(request(), context=contextvars.copy_context())


def use_run(world):
    attempts = []

    def function(transaction):
        assert caller.get() is world
        attempts.append(attempt := Attempt(world))
        attempt.play(transaction)
        return attempt

    caller.set(world)
    with contextlib.suppress(Abort):
        assert run_somehow(world, function) is attempts[-1]
        attempts[-1].ended_normally()
    for attempt in attempts:
        attempt.check_leftovers()


def use_generator(world):
    key = world.key()

    def plain(transaction):
        yield transaction.set(key, b"never")

    async def awaited(transaction):
        yield transaction.set(key, b"never")

    def indirect(transaction):
        transaction[key] = b"never"
        return (transaction.delete(key) for _ in range(1))

    with pytest.raises(InvalidArgument):
        run_somehow(world, world.random.choice([plain, awaited, indirect, partial(plain)]))


def use_snapshot(world):
    reader = Reader(world)
    with world.store.snapshot() as snapshot:
        for _ in range(world.random.randrange(12)):
            reader.read(snapshot)
    with pytest.raises(Closed):
        snapshot.get(world.key())
    for listing in reader.listings:
        listing.advance(100)


def use_listing(world):
    reader, is_async = Reader(world), world.chance(0.5)
    listing = Listing(reader, world.store.aio if is_async else world.store)
    for _ in range(6):
        listing.advance(world.random.choice([1, 32, 100]))
        if world.chance(0.3) and (listing.count or not is_async):  # an asyncio listing begins with its first row
            world.write()


USES = 4 * [use_block, use_run] + 2 * [use_snapshot, use_listing] + [use_generator]


@pytest.mark.usefixtures("short_turns")
def test_transactions_snapshots_and_listings_agree_with_the_model(deployment, kind, search):
    store, _ = deployment

    def attempt(seed):
        with asyncio.Runner() as loop:
            world = World(store, kind, seed, loop)
            for _ in range(25):
                world.random.choice(USES)(world)
                assert dict(store.items(world.root)) == world.states[-1]
            store.delete(*(world.root + name for name in NAMES))

    search(attempt, 8)
