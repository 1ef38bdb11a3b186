"""Measures asyncio calls, uncontended locks, and writes beside listings over `tenure.connect`.

The member runs in a separate process. Measurements are interleaved, and report wall time and client CPU time.
"""

import asyncio
import subprocess
import sys
import tempfile
import time
from statistics import median
from typing import Any
lazy from collections.abc import Awaitable, Callable

import options
import redis.asyncio

import tenure

MEMBER = """
import sys, tenure
with tenure.open(sys.argv[1], redis="127.0.0.1:0") as store:
    print(store.engine.redis_address, flush=True)
    sys.stdin.read()
"""
LISTER = """
import sys, tenure
store = tenure.connect(sys.argv[1])
while True:
    print(sum(1 for _ in store.items(sys.argv[2])), flush=True)
"""
READS, WRITES, CALLS_AT_ONCE = 200, 10, 50  # operations per round
LISTED_KEYS = 2000  # of 10 kB each


def blocking(call: Callable[[], object], count: int) -> Callable[[], Awaitable[int]]:
    async def repeat() -> int:
        for _ in range(count):
            call()
        return count

    return repeat


def awaited(call: Callable[[], Awaitable[object]], count: int) -> Callable[[], Awaitable[int]]:
    async def repeat() -> int:
        for _ in range(count):
            await call()
        return count

    return repeat


async def compare(
    name: str, ours: Callable[[], Awaitable[int]], reference: Callable[[], Awaitable[int]], goal: float, turns: int
) -> None:
    samples: dict[Any, list[tuple[float, float]]] = {ours: [], reference: []}
    for _ in range(turns):
        for candidate, taken in samples.items():
            began_s, used_s = time.perf_counter(), time.process_time()
            count = await candidate()
            taken.append(((time.perf_counter() - began_s) / count * 1e6, (time.process_time() - used_s) / count * 1e6))
    (our_us, our_used_us), (their_us, their_used_us) = (map(median, zip(*one, strict=True)) for one in samples.values())
    print(
        f"{name:44} {our_us / their_us:5.2f} times  goal {goal:4.2f}  {our_us:.0f} us against {their_us:.0f} us; "
        f"processor {our_used_us:.0f} against {their_used_us:.0f}"
    )


def write_rate_beside_a_listing(store: tenure.Store, address: str, prefix: str, seconds: float) -> float:
    """Return the writes per second under "listed/", while another process keeps listing `prefix`."""
    with subprocess.Popen([sys.executable, "-c", LISTER, address, prefix], stdout=subprocess.PIPE) as lister:
        assert lister.stdout is not None
        lister.stdout.readline()
        count, until = 0, time.monotonic() + seconds
        while not count or time.monotonic() < until:
            count += 1
            store[f"listed/{7 * count % LISTED_KEYS}"] = bytes(10_000)
        assert lister.poll() is None, "a listing has failed"
        lister.kill()
    return count / seconds


def compare_writers(store: tenure.Store, address: str, turns: int) -> None:
    prefixes = ("listed/", "other/")
    for prefix in prefixes:
        store.set_many({f"{prefix}{number}": bytes(10_000) for number in range(LISTED_KEYS)})
    rounds = [
        [write_rate_beside_a_listing(store, address, prefix, turns / 100) for prefix in prefixes]
        for _ in range(1 + turns // 25)
    ]
    same, other = map(median, zip(*rounds, strict=True))
    name = "writes beside a listing, against another's"
    print(f"{name:44} {same / other:5.2f} times  goal 0.65 or more  {same:.0f} against {other:.0f} a second")


def at_once(call: Callable[[], Awaitable[object]]) -> Callable[[], Awaitable[int]]:
    async def gather() -> int:
        return len(await asyncio.gather(*(call() for _ in range(CALLS_AT_ONCE))))

    return gather


async def measure(address: str, turns: int) -> None:
    with tenure.connect(address) as store:
        store["k"] = bytes(100)
        aio, lock = store.aio, store.lock("free")

        def take_and_release() -> None:
            with lock:
                pass

        write = blocking(lambda: store.set("k", bytes(100)), WRITES)
        await compare("a free lock, against one write", blocking(take_and_release, WRITES), write, 2.2, turns)
        get = awaited(lambda: aio.get("k"), READS)
        await compare("await aio.get, against get", get, blocking(lambda: store.get("k"), READS), 1.5, turns)

        async def read_four() -> list[bytes | None]:
            return [await aio.get(key) for key in "abcd"]

        run = at_once(lambda: aio.run(lambda transaction: [transaction.get(key) for key in "abcd"]))
        await compare("50 of aio.run, against four awaited reads", run, at_once(read_four), 11, turns)
        compare_writers(store, address, turns)
        async with redis.asyncio.Redis.from_url(f"redis://{address}") as other:
            await compare("await aio.get, against redis.asyncio", get, awaited(lambda: other.get("k"), READS), 1, turns)


if __name__ == "__main__":
    parser = options.parser(__doc__)
    parser.add_argument("--turns", type=int, default=101)
    parser.add_argument("--uvloop", action="store_true", help="use uvloop instead of asyncio's own loop")
    given = options.parse(parser, turns=3)
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(
            [sys.executable, "-c", MEMBER, folder], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as member,
    ):
        assert member.stdout is not None
        run = __import__("uvloop").run if given.uvloop else asyncio.run
        run(measure(member.stdout.readline().decode().strip(), given.turns))
