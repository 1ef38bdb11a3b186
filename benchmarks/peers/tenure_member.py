"""Runs a tenure member with default settings. See clusters.py for arguments and commands.

An optional last argument is the Redis listen address. The `write`, `read` and `read-index` workloads use threads,
and their `-async` variants use asyncio tasks.
"""

from __future__ import annotations

import sys
from time import perf_counter, sleep

import tenure


def key_of(number: int) -> bytes:
    return b"%016x" % (number * 0x9E3779B97F4A7C15 % 2**64)


HOT_KEYS = FILL_BATCH = 1000
KEYS = [key_of(number) for number in range(HOT_KEYS)]
VALUE = b"v" * 100


def call_of(store, verb: str):
    """Return the operation to benchmark, as a function of a key."""
    aio, coordinator = store.aio, store.coordinator  # looked up once, outside the measured calls

    def read_index(key):
        coordinator.linearizable_read()
        return store.get(key)

    async def read_index_async(key):
        await coordinator.aio.linearizable_read()
        return await aio.get(key)

    return {
        "write": lambda key: store.set(key, VALUE),
        "write-async": lambda key: aio.set(key, VALUE),
        "read": store.get,
        "read-async": aio.get,
        "read-index": read_index,
        "read-index-async": read_index_async,
    }[verb]


def measure(store, verb: str, callers: int, seconds: float) -> tuple[float, ...]:
    # Import lazily to keep these imports out of the measured restart time.
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    call, timings = call_of(store, verb), []
    # Reading the clock costs as much as a lease read, so only one lease read in 100 is timed.
    untimed_keys = KEYS[:99] if verb in {"read", "read-async"} else []

    def run_thread(number):
        while (called := perf_counter()) < deadline:
            number += 1
            call(KEYS[number % HOT_KEYS])
            timings.append(perf_counter() - called)
            for key in untimed_keys:
                call(key)

    async def run_task(number):
        while (called := perf_counter()) < deadline:
            number += 1
            await call(KEYS[number % HOT_KEYS])
            timings.append(perf_counter() - called)
            for key in untimed_keys:
                await call(key)
            if untimed_keys:
                await asyncio.sleep(0)  # yield explicitly, since lease reads never do

    async def run_tasks():
        await asyncio.gather(*map(run_task, range(callers)))

    began = perf_counter()
    deadline = began + seconds
    if verb.endswith("-async"):
        asyncio.run(run_tasks())
    else:
        with ThreadPoolExecutor(callers) as pool:
            others = pool.map(run_thread, range(1, callers))
            run_thread(0)
            list(others)  # propagate exceptions from the threads
    elapsed = perf_counter() - began
    timings.sort()
    timed = len(timings)
    return timed * (1 + len(untimed_keys)), elapsed, timings[timed // 2], timings[timed * 99 // 100]


def execute(store, member_id: int, verb: str, count: int, seconds: float) -> tuple[float, ...]:
    match verb:
        case "leads":
            return (int(store.engine.status().leader == member_id),)
        case "fill":
            for first in range(0, count, FILL_BATCH):
                store.set_many({key_of(number): VALUE for number in range(first, first + FILL_BATCH)})
        case "holds":
            while store.get(key_of(count - 1), timeout=60) is None:
                sleep(0.002)
        case "snapshot":
            store.engine.take_snapshot()
        case _:
            return measure(store, verb, count, seconds)
    return (1,)


def main() -> None:
    folder, member_id, members = sys.argv[1], int(sys.argv[2]), dict(enumerate(sys.argv[3:6], 1))
    redis = sys.argv[6] if len(sys.argv) > 6 else None
    with tenure.open(folder, cluster="peers", member_id=member_id, members=members, redis=redis) as store:
        for line in sys.stdin:
            verb, count, seconds = line.split()
            print(*execute(store, member_id, verb, int(count), float(seconds)), flush=True)


if __name__ == "__main__":
    main()
