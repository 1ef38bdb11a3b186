"""Writes enough to make members take snapshots, and finds the files."""

import asyncio

from tests.harness.waiting import wait_until

from tenure._redis.codec import encode

EVERY = 20  # log entries between snapshots
TOGETHER = 50  # concurrent writes, batched into one or more entries


def set_command(number, *, keys=1000, size=100):
    key = b"key%06d" % (number % keys)
    return encode((b"SET", key, b"%08d" % number + bytes(size)))


def write(engine, count, *, first=0, **how):
    """Make `count` writes, TOGETHER at a time, and return the last index."""

    async def run():
        last = 0
        for begin in range(first, first + count, TOGETHER):
            batch = range(begin, min(begin + TOGETHER, first + count))
            results = await asyncio.gather(*[engine.aio.propose(set_command(n, **how)) for n in batch])
            last = max(result.index for result in results)
        return last

    return asyncio.run(run())


def files(folder, kind):
    return sorted(path.name for path in folder.iterdir() if path.name.startswith(kind))


def counters(engine):
    return engine.status().counters


def await_snapshots(cluster, last):
    """Wait until every member has taken its last due snapshot."""
    engines = cluster.engines.values()
    wait_until(lambda: all(counters(engine)["snapshot_index"] > last - EVERY for engine in engines), "snapshots lag")
