"""The event loop's processor time for an awaited write, against a bare future that is completed in batches.

Run `python benchmarks/awaited_writes.py`. 64 tasks write to a group of one. The rounds alternate, and a ratio is the
median of the rounds' ratios. The goal is 2.5.
"""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
import threading
import time
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING

import options
from machine_read import leading_counter

import tenure

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

GOAL = 2.5
TASKS = 64
BATCH_EVERY_S = 0.0003  # about as often as a disk syncs
BARE = "a bare future"


@contextlib.contextmanager
def bare_futures(loop: asyncio.AbstractEventLoop) -> Iterator[Callable[[], Awaitable[None]]]:
    """Yield a function that returns a future. Another thread has the loop complete all of them at intervals."""
    waiting: list[asyncio.Future[None]] = []
    is_over = threading.Event()

    def submit() -> asyncio.Future[None]:
        future = loop.create_future()
        waiting.append(future)
        return future

    def complete() -> None:
        for future in waiting:
            future.set_result(None)
        waiting.clear()

    def remind() -> None:
        while not is_over.wait(BATCH_EVERY_S):
            if waiting:
                loop.call_soon_threadsafe(complete)

    thread = threading.Thread(target=remind)
    thread.start()
    try:
        yield submit
    finally:
        is_over.set()
        thread.join()


async def loop_us(call: Callable[[], Awaitable[object]], calls_each: int) -> float:
    """Microseconds of this thread's processor time for each call."""

    async def task() -> None:
        for _ in range(calls_each):
            await call()

    began = time.thread_time()
    await asyncio.gather(*(task() for _ in range(TASKS)))
    return (time.thread_time() - began) * 1e6 / (TASKS * calls_each)


async def measure(rounds: int, calls_each: int) -> dict[str, list[float]]:
    """Each round's microseconds, by call."""
    with (
        tempfile.TemporaryDirectory() as folder,
        tenure.open(Path(folder, "store")) as store,
        leading_counter(Path(folder, "counter")) as coordinator,
    ):
        writes = {
            "store.aio.set": lambda: store.aio.set("key", b"value"),
            "Coordinator.aio.dispatch": lambda: coordinator.aio.dispatch(b"command"),
        }
        found: dict[str, list[float]] = {name: [] for name in (BARE, *writes)}
        for _ in range(rounds):
            with bare_futures(asyncio.get_running_loop()) as bare:
                found[BARE].append(await loop_us(bare, calls_each))
            for name, write in writes.items():
                found[name].append(await loop_us(write, calls_each))
    return found


def main() -> None:
    found = asyncio.run(measure(1, 5) if options.is_quick(__doc__) else measure(21, 100))
    floor = found.pop(BARE)
    print(f"{BARE:26} {median(floor):6.1f} us")
    for name, costs in found.items():
        ratio = median(cost / bare for cost, bare in zip(costs, floor, strict=True))
        verdict = "met" if ratio <= GOAL else "MISSED"
        print(f"{name:26} {median(costs):6.1f} us   ratio {ratio:4.2f}   goal {GOAL:g}   {verdict}")


if __name__ == "__main__":
    main()
