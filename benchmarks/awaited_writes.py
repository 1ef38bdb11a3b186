"""Measures the event loop overhead of async writes, and compares their throughput with Redis (fsync on).

Run `python benchmarks/awaited_writes.py`. 64 tasks write to a single-member group. Rounds are interleaved, and each
row shows the round with the median ratio.

The first rows compare the event loop's CPU time per write with that of a plain future completed in batches. The
target ratio is 2.5.

The other rows compare rates with `redis.asyncio`, and with valkey-glide if that is installed. They need `redis-server`.
Both sides get the same keys and values from the same event loop, and sync each write to the same disk before they
answer. Neither replicates. The member runs in this process, so its writes have no network hop; Redis is on loopback.
"""

import asyncio
import contextlib
import importlib.metadata
import importlib.util
import tempfile
import threading
import time
from pathlib import Path
lazy from collections.abc import Awaitable, Callable, Iterator

import options
from machine_read import leading_counter

import tenure
from tenure._bench.redis import program, running_stand_alone
from tenure._bench.timing import median_round

type Write = Callable[[bytes, bytes], Awaitable[object]]

GOAL = 2.5
TASKS = 64
BATCH_EVERY_S = 0.0003  # roughly the duration of an fsync
BARE = "a bare future"
OURS = "store.aio.set"
KEYS = [b"key:%02d" % number for number in range(TASKS)]
VALUE_BYTES = 64
TIMEOUT_MS = 30_000  # valkey-glide's default is too short to survive a disk stall


@contextlib.contextmanager
def bare_futures(loop: asyncio.AbstractEventLoop) -> Iterator[Callable[[], Awaitable[None]]]:
    """Yield a factory of futures. A background thread periodically makes the loop complete them."""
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
    """Return this thread's CPU time per call, in microseconds."""

    async def task() -> None:
        for _ in range(calls_each):
            await call()

    began = time.thread_time()
    await asyncio.gather(*(task() for _ in range(TASKS)))
    return (time.thread_time() - began) * 1e6 / (TASKS * calls_each)


async def measure(rounds: int, calls_each: int) -> dict[str, list[float]]:
    """Return the cost of each kind of call in each round, in microseconds."""
    with (
        tempfile.TemporaryDirectory() as folder,
        tenure.open(Path(folder, "store")) as store,
        leading_counter(Path(folder, "counter")) as coordinator,
    ):
        writes = {
            OURS: lambda: store.aio.set("key", b"value"),
            "Coordinator.aio.dispatch": lambda: coordinator.aio.dispatch(b"command"),
        }
        found: dict[str, list[float]] = {name: [] for name in (BARE, *writes)}
        for _ in range(rounds):
            with bare_futures(asyncio.get_running_loop()) as bare:
                found[BARE].append(await loop_us(bare, calls_each))
            for name, write in writes.items():
                found[name].append(await loop_us(write, calls_each))
    return found


async def rate_of(write: Write, seconds: float) -> float:
    """Return writes per second. Each task writes sequentially to its own key."""

    async def task(key: bytes) -> int:
        count = 0
        while not count or time.perf_counter() < began + seconds:
            count += 1
            await write(key, b"%*d" % (VALUE_BYTES, count))
        return count

    began = time.perf_counter()
    return sum(await asyncio.gather(*map(task, KEYS))) / (time.perf_counter() - began)


async def redis_clients(stack: contextlib.AsyncExitStack, port: int) -> dict[str, Write]:
    """Map each installed client's name and version to its `set` method."""
    import redis.asyncio

    client = await stack.enter_async_context(redis.asyncio.Redis(host="127.0.0.1", port=port))
    assert await client.config_get("appendonly") == {"appendonly": "yes"}
    assert await client.config_get("appendfsync") == {"appendfsync": "always"}
    parser = " with hiredis" if importlib.util.find_spec("hiredis") else ""
    found: dict[str, Write] = {f"redis.asyncio {redis.__version__}{parser}": client.set}
    if importlib.util.find_spec("glide"):
        import glide

        settings = glide.GlideClientConfiguration([glide.NodeAddress("127.0.0.1", port)], request_timeout=TIMEOUT_MS)
        other = await glide.GlideClient.create(settings)
        stack.push_async_callback(other.close)
        found[f"valkey-glide {importlib.metadata.version('valkey-glide')}"] = other.set
    return found


async def compare_rates(rounds: int, seconds: float) -> None:
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        store = stack.enter_context(tenure.open(folder / "store"))
        server = stack.enter_context(running_stand_alone(folder, syncs=True))
        writes = {OURS: store.aio.set, **await redis_clients(stack, server.port)}
        rates: dict[str, list[float]] = {name: [] for name in writes}
        for write in writes.values():
            await rate_of(write, seconds)  # warm up to open the connections
        for number in range(rounds):
            for name in reversed(writes) if number % 2 else writes:
                rates[name].append(await rate_of(writes[name], seconds))
    print(f"\nwrites a second of {TASKS} tasks, beside a {server.name} that syncs every write")
    own_rates = rates.pop(OURS)
    for name, their_rates in rates.items():
        ours, theirs = median_round(zip(own_rates, their_rates, strict=True))
        print(f"{OURS} {ours:9,.0f}   {name:34} {theirs:9,.0f}   ratio {ours / theirs:.2f}")


def main() -> None:
    is_quick = options.is_quick(__doc__)
    found = asyncio.run(measure(1, 5) if is_quick else measure(21, 100))
    floor = found.pop(BARE)
    for name, costs in found.items():
        cost, bare = median_round(zip(costs, floor, strict=True))
        verdict = "met" if cost / bare <= GOAL else "MISSED"
        print(
            f"{name:26} {cost:6.1f} us   {BARE} {bare:4.1f} us   ratio {cost / bare:4.2f}   goal {GOAL:g}   {verdict}"
        )
    if program("server") is None or not importlib.util.find_spec("redis"):
        print("left out: the rates beside Redis, which need redis-server and redis-py")
    else:
        asyncio.run(compare_rates(1, 0.02) if is_quick else compare_rates(15, 0.5))


if __name__ == "__main__":
    main()
