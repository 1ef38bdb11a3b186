"""Compares reads and transactions over several groups with those inside one, on a single host with four groups.

Reports the medians of interleaved rounds. Processor time includes all threads.
"""

import itertools
import time
from statistics import median
from tempfile import TemporaryDirectory

import options

from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.coordinator.sharded import SLOTS, slot_of
from tenure.engine import NativeEngine

GROUPS, ROUNDS = 4, 9


def key_in(group: int, stem: str) -> str:
    return next(key for number in itertools.count() if slot_of(key := f"{stem}{number}") * GROUPS // SLOTS == group)


def measure(engine: NativeEngine, rounds: int, scale: int) -> None:
    store = ShardedCoordinator.over(engine).kv
    spread, near = ([key_in(group * step, f"key{group}-") for group in range(GROUPS)] for step in (1, 0))
    store.set_many(dict.fromkeys(spread + near, b"100"))

    def transfer(source: str, target: str) -> None:
        store.run(lambda transaction: (transaction.increment(source, -1), transaction.increment(target)))

    calls = {
        "get_many of 4 keys in one group": (lambda: store.get_many(near), 100 * scale),
        "get_many of 4 keys in four groups": (lambda: store.get_many(spread), 100 * scale),
        "transfer within a group": (lambda: transfer(*near[:2]), scale),
        "transfer between two groups": (lambda: transfer(*spread[:2]), scale),
        "set_many in four groups": (lambda: store.set_many(dict.fromkeys(spread, b"100")), scale),
    }

    def readings() -> tuple[float, float, int]:
        return time.perf_counter() * 1e6, time.process_time() * 1e6, sum(one.applied_index for one in engine.groups)

    results: dict[str, list[list[float]]] = {name: [] for name in calls}
    for _ in range(rounds):
        for name, (call, count) in calls.items():
            before = readings()
            for _ in range(count):
                call()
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
