"""Runs a tenure member. See clusters.py for arguments and commands.

An additional first argument is the `reads` setting; all other settings are the defaults. An optional last argument is
the Redis listen address. The `write` and `read` workloads use threads, and their `-async` variants use asyncio tasks.
Each call is spelled out as a user would write it.
"""

import sys
from time import perf_counter, sleep

import tenure


def key_of(number: int) -> bytes:
    return b"%016x" % (number * 0x9E3779B97F4A7C15 % 2**64)


HOT_KEYS = FILL_BATCH = 1000
KEYS = [key_of(number) for number in range(HOT_KEYS)]
VALUE = b"v" * 100


def measure(store, verb: str, callers: int, seconds: float) -> tuple[float, ...]:
    # Import lazily to keep these imports out of the measured restart time.
    import asyncio
    from concurrent.futures import ThreadPoolExecutor

    timings, is_read = [], verb.startswith("read")
    # Reading the clock costs as much as a lease read, so only one lease read in 100 is timed.
    untimed_keys = KEYS[:99] if is_read and store.engine.lease_duration_ns else []

    def run_thread(number):
        while (called := perf_counter()) < deadline:
            number += 1
            if is_read:
                store.get(KEYS[number % HOT_KEYS])
            else:
                store.set(KEYS[number % HOT_KEYS], VALUE)
            timings.append(perf_counter() - called)
            for key in untimed_keys:
                store.get(key)

    async def run_task(number):
        while (called := perf_counter()) < deadline:
            number += 1
            if is_read:
                await store.aio.get(KEYS[number % HOT_KEYS])
            else:
                await store.aio.set(KEYS[number % HOT_KEYS], VALUE)
            timings.append(perf_counter() - called)
            if untimed_keys:
                for key in untimed_keys:
                    await store.aio.get(key)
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
    config, folder, member_id = tenure.Config(reads=sys.argv[1]), sys.argv[2], int(sys.argv[3])
    members, redis = dict(enumerate(sys.argv[4:7], 1)), sys.argv[7] if len(sys.argv) > 7 else None
    with tenure.open(
        folder, cluster="peers", member_id=member_id, members=members, redis=redis, config=config
    ) as store:
        for line in sys.stdin:
            verb, count, seconds = line.split()
            print(*execute(store, member_id, verb, int(count), float(seconds)), flush=True)


if __name__ == "__main__":
    main()
