"""Measures the per-request overhead of a rate limit plus a feature flag. The target for `exact=False` is 5 us.

Covers an in-process follower, a follower shared with another process, and a remote connection. Each result is the
median of five half-second averages, so it includes the background thread's work. The worst case for `exact=False` is
that every request uses a new key and thus a new counter. By default, every allowed request waits for a write, which
concurrent tasks share.

Also compares reading a settings field with reading a dataclass field. The target ratio is 2.
"""

import asyncio
import itertools
import statistics
import tempfile
import time
import timeit
from dataclasses import dataclass

import deployments
import options

import tenure

GOAL_US = 5.0
LIMIT = 10**9


@dataclass(frozen=True)
class Flags:
    beta: bool = False


async def mean_us(request, keys, seconds):
    count, began = 0, time.perf_counter()
    while (elapsed := time.perf_counter() - began) < seconds:
        for key in itertools.islice(keys, 1000):
            await request(key)
        count += 1000
    return elapsed / count * 1e6


async def counted_us(store, tasks, seconds):
    """Return the time per request under the default, with which each request waits until the group has counted it."""

    async def requests():
        count = 0
        while time.perf_counter() - began < seconds:
            await store.aio.limit("counted", LIMIT, per=60, timeout=60)
            count += 1
        return count

    began = time.perf_counter()
    count = sum(await asyncio.gather(*(requests() for _ in range(tasks)))) or 1
    return (time.perf_counter() - began) / count * 1e6


async def measure(name, store, seconds):
    flags = await store.aio.settings("flags/", Flags)

    async def bare(key):
        return True

    async def blocking(key):
        return store.limit(key, LIMIT, per=60, exact=False) and flags.beta

    async def awaiting(key):
        return await store.aio.limit(key, LIMIT, per=60, exact=False) and flags.beta

    async def first(key):
        return store.limit(key, LIMIT, per=4 * seconds, exact=False) and flags.beta

    # These come first, since the last case leaves the store busy with hundreds of thousands of counters.
    for tasks in (1, 32):
        took = statistics.median([await counted_us(store, tasks, seconds) for _ in range(5)])
        print(f"{name:9} {f'counted, {tasks} at once':20} +{took:5.0f} us")
    thousand = itertools.cycle([f"user:{number}" for number in range(1000)])
    for case, request, keys in [
        ("one key", blocking, itertools.repeat("all")),
        ("1,000 keys", blocking, thousand),
        ("1,000 keys, asyncio", awaiting, thousand),
        ("always a new key", first, map(str, itertools.count())),
    ]:
        without = await mean_us(bare, keys, 0.4 * seconds)
        added = statistics.median([await mean_us(request, keys, seconds) for _ in range(5)]) - without
        print(f"{name:9} {case:20} +{added:5.2f} us  {'within' if added <= GOAL_US else 'above'} the goal")


def compare_fields(count):
    """Compare the best read times of a settings field and a dataclass field."""
    with tempfile.TemporaryDirectory() as directory, tenure.open(directory) as store:
        live, plain = store.settings("flags/", Flags), Flags()
        reads = (lambda: live.beta, lambda: plain.beta)
        rounds = [[timeit.timeit(read, number=count) / count * 1e9 for read in reads] for _ in range(50)]
    ours, theirs = map(min, zip(*rounds, strict=True))
    print(f"a field of settings takes {ours:.0f} ns, a dataclass's {theirs:.0f} ns: {ours / theirs:.2f} times")


if __name__ == "__main__":
    seconds = 0.01 if options.is_quick(__doc__) else 0.5
    print(f"time.monotonic_ns() takes {min(timeit.repeat(time.monotonic_ns, number=10**5)) * 1e4:.0f} ns here")
    compare_fields(int(seconds * 40_000))
    for kind in ("follower", "shared", "connect"):
        with deployments.opened(kind) as store:
            asyncio.run(measure(kind, store, seconds))
