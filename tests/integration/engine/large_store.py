"""A member with a store that is large enough to postpone its snapshots."""

from dataclasses import replace

from tests.harness.timing import SHORT_PROMISES, without_sync
from tests.harness.waiting import wait_until

from tenure._redis.codec import encode

CONFIG = without_sync(SHORT_PROMISES)
MB = 1_000_000
EVERY = 10_000  # the default of `snapshot_every`
DUE = EVERY + 500  # enough small writes for a snapshot to be overdue, but far too few to reach an eighth of `STORE_MB`
STORE_MB = 32


def config_with(**changes):
    return without_sync(replace(SHORT_PROMISES, **changes))


def run(engine, *arguments):
    """Run a Redis command as one log entry, and return that entry's index."""
    result = engine.propose(encode([one if isinstance(one, bytes) else str(one).encode() for one in arguments]))
    assert not result.value.startswith(b"-"), result.value
    return result.index


def fill(engine, megabytes=STORE_MB):
    """Add values of a megabyte each, take a snapshot, and return its index."""
    for number in range(megabytes):
        run(engine, "SET", f"picture/{number}", bytes(MB))
    return engine.take_snapshot()


def increment(engine, count):
    for _ in range(count):
        run(engine, "INCR", "visits")


def snapshots(engine):
    return engine.status().counters["snapshots"]


def snapshot_index(engine):
    return engine.status().counters["snapshot_index"]


def snapshots_since(engine, count):
    """Return how many snapshots were begun since `snapshots` returned `count`. Requests one more, to wait for them."""
    run(engine, "INCR", "requests")
    engine.take_snapshot()
    return snapshots(engine) - count - 1


def await_snapshot_after(engine, index):
    """Wait for a snapshot that is newer than `index`, and return its index."""
    wait_until(lambda: snapshot_index(engine) > index, "no snapshot was taken")
    return snapshot_index(engine)
