"""Measures the processor time of permits, and of holding many ephemeral keys.

A permit should cost at most 1.2 times a lock, however many are held. 25,000 ephemeral keys with the default TTL should
take less than a quarter of a core. Each store runs in this process, so the figures include its member, but not
PostgreSQL. Set BENCH_POSTGRESQL_URL to a database's URL to measure that too.
"""

import asyncio
import contextlib
import os
import statistics
import tempfile
import time
from pathlib import Path

import options

import tenure

HOUR = 3600


def open_stores(stack: contextlib.ExitStack, folder: Path) -> dict[str, tenure.Store]:
    member = stack.enter_context(tenure.open(folder / "member", redis="127.0.0.1:0"))
    stores = {
        "member": member,
        "shared": stack.enter_context(tenure.open(folder / "shared", shared=True, keeper=False)),
        "connect": stack.enter_context(tenure.connect(member.engine.redis_address)),
        "memory://": stack.enter_context(tenure.open("memory://")),
    }
    if url := os.environ.get("BENCH_POSTGRESQL_URL"):
        stores["PostgreSQL"] = stack.enter_context(tenure.open(url))
    return stores


def block_us(held, count: int) -> float:
    began = time.process_time()
    for _ in range(count):
        with held:
            pass
    return (time.process_time() - began) / count * 1e6


def compare_with_lock(store: tenure.Store, holders: int, rounds: int) -> tuple[float, float]:
    """Return the microseconds for a lock, and how many times as long a permit takes beside `holders` others."""
    lock, semaphore = store.lock("door", ttl=HOUR), store.semaphore("pool", 1000, ttl=HOUR)
    with contextlib.ExitStack() as stack:
        for _ in range(holders):
            stack.enter_context(semaphore)
        pairs = [(block_us(lock, 10), block_us(semaphore, 10)) for _ in range(rounds)]
    return statistics.median(one for one, _ in pairs), statistics.median(permit / one for one, permit in pairs)


async def crowd_ms(store: tenure.Store, waiters: int) -> float:
    """Return the milliseconds that it takes to pass `waiters` tasks through a semaphore of 5."""
    semaphore = store.aio.semaphore("crowd", 5)

    async def work() -> None:
        async with semaphore:
            await asyncio.sleep(0.001)

    began = time.process_time()
    await asyncio.gather(*(work() for _ in range(waiters)))
    return (time.process_time() - began) * 1e3


async def hold_keys(store: tenure.Store, count: int, seconds: float) -> tuple[float, int]:
    """Return the share of a core that it takes to hold `count` ephemeral keys, and how many were lost."""
    keys = [store.aio.ephemeral(f"online/{number}", b"10.0.0.7:8000") for number in range(count)]
    for first in range(0, count, 250):
        await asyncio.gather(*(key.acquire() for key in keys[first : first + 250]))
    began, used = time.monotonic(), time.process_time()
    await asyncio.sleep(seconds)
    share, lost = (time.process_time() - used) / (time.monotonic() - began), sum(key.lost.is_set() for key in keys)
    for first in range(0, count, 250):
        await asyncio.gather(*(key.release() for key in keys[first : first + 250]))
    return share, lost


def main() -> None:
    rounds, many, waiters, keys, seconds = (
        (1, 10, 10, 20, 0.01) if options.is_quick(__doc__) else (31, 500, 300, 25_000, 13)
    )
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        stores = open_stores(stack, Path(folder))
        print(f"{'':12}{'lock':>10}{'permit beside 5':>18}{f'beside {many}':>12}{f'{waiters} waiters':>14}")
        for name, store in stores.items():
            (lock_us, few_times), (_, many_times) = (compare_with_lock(store, count, rounds) for count in (5, many))
            waiting_ms = statistics.median(asyncio.run(crowd_ms(store, waiters)) for _ in range(min(rounds, 7)))
            print(f"{name:12}{lock_us:7.0f} us{few_times:17.2f}x{many_times:11.2f}x{waiting_ms:11.0f} ms", flush=True)
        share, lost = asyncio.run(hold_keys(stores["member"], keys, seconds))
        print(f"{keys} ephemeral keys take {share:.0%} of a core, and {lost} were lost")


if __name__ == "__main__":
    main()
