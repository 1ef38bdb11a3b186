"""Compares reads and transactions over several groups with those inside one, on a single host with four groups.

Reports the medians of interleaved rounds. Processor time includes all threads.
"""

import asyncio
import itertools
import time
from functools import partial
from statistics import median
from tempfile import TemporaryDirectory
lazy from collections.abc import Callable

import options

from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.coordinator.sharded import SLOTS, slot_of
from tenure.engine import NativeEngine
lazy from tenure import Transaction

GROUPS, ROUNDS = 4, 9


def key_in(group: int, stem: str) -> str:
    return next(key for number in itertools.count() if slot_of(key := f"{stem}{number}") * GROUPS // SLOTS == group)


def measure(engine: NativeEngine, rounds: int, scale: int) -> None:
    store = ShardedCoordinator.over(engine).kv
    spread, near = ([key_in(group * step, f"key{group}-") for group in range(GROUPS)] for step in (1, 0))
    store.set_many(dict.fromkeys(spread + near, b"100"))

    def transfer(keys: list[str], transaction: Transaction) -> None:
        transaction.increment(keys[0], -1)
        transaction.increment(keys[1])

    def repeat(call: Callable[..., object], argument: object, count: int) -> None:
        for _ in range(count):
            call(argument)

    async def transfer_in_task(keys: list[str], count: int) -> None:
        for _ in range(count):
            await store.aio.run(partial(transfer, keys))

    calls: dict[str, tuple[Callable[[int], object], int]] = {
        "get_many of 4 keys in one group": (partial(repeat, store.get_many, near), 100 * scale),
        "get_many of 4 keys in four groups": (partial(repeat, store.get_many, spread), 100 * scale),
        "transfer within a group": (partial(repeat, store.run, partial(transfer, near)), scale),
        "transfer between two groups": (partial(repeat, store.run, partial(transfer, spread)), scale),
        "awaited transfer within a group": (lambda count: asyncio.run(transfer_in_task(near, count)), scale),
        "awaited transfer between two groups": (lambda count: asyncio.run(transfer_in_task(spread, count)), scale),
        "set_many in four groups": (partial(repeat, store.set_many, dict.fromkeys(spread, b"100")), scale),
    }

    def readings() -> tuple[float, float, int]:
        return time.perf_counter() * 1e6, time.process_time() * 1e6, sum(one.applied_index for one in engine.groups)

    results: dict[str, list[list[float]]] = {name: [] for name in calls}
    for _ in range(rounds):
        for name, (call, count) in calls.items():
            before = readings()
            call(count)
            results[name].append([(end - start) / count for start, end in zip(before, readings(), strict=True)])
    print(f"{'call':36} {'µs':>9} {'processor µs':>13} {'log entries':>12}")
    for name, rows in results.items():
        elapsed_us, processor_us, entries = (median(column) for column in zip(*rows, strict=True))
        print(f"{name:36} {elapsed_us:9.1f} {processor_us:13.1f} {entries:12.1f}")


def main() -> None:
    rounds, scale = (1, 5) if options.is_quick(__doc__) else (ROUNDS, 300)
    member = {"cluster_id": "benchmark", "member_id": 1, "members": {1: "127.0.0.1:0"}, "groups": GROUPS}
    with TemporaryDirectory() as directory, NativeEngine(KeyValueMachine(), directory=directory, **member) as engine:
        measure(engine, rounds, scale)


if __name__ == "__main__":
    main()
