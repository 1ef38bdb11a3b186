"""Measures how fast the native state machine applies log entries, and how fast Python reads keys.

Each round fills a new store with a million distinct random keys and 64-byte values, one per entry, and reads random
keys. Reports the median over all rounds. The baseline is a `std::map` with the same keys.
"""

import random
import time
from statistics import median

import options

from tenure._bench import load
from tenure._store.machine import KeyValueMachine

KEYS, VALUE_BYTES = 1_000_000, 64


def python_get_ns(machine: KeyValueMachine, keys: list[bytes]) -> float:
    get = machine.get
    begin = time.perf_counter_ns()
    for key in keys:
        get(key)
    return (time.perf_counter_ns() - begin) / len(keys)


def measure(rounds: int = 5, keys: int = KEYS) -> dict[str, float]:
    new = load.evaluated(keys, value_bytes=VALUE_BYTES, key_space=4 * keys, distinct=True)
    few = load.evaluated(keys, value_bytes=VALUE_BYTES, key_space=1000)
    samples: dict[str, list[float]] = {}

    def note(name: str, value: float) -> None:
        samples.setdefault(name, []).append(value)

    for _ in range(rounds):
        machine = KeyValueMachine()
        note("new keys, entries/s", 1e9 * keys / load.apply_all(machine, new))
        assert machine.count() == keys
        mapped_ns = load.ordered_map_ns(keys, value_bytes=VALUE_BYTES, key_space=4 * keys)
        note("the same keys into a std::map, keys/s", 1e9 * keys / mapped_ns)
        note("entries that come singly, entries/s", 1e9 * keys / load.apply_all(KeyValueMachine(), new, singly=True))
        hot = KeyValueMachine()
        note("1000 hot keys, entries/s", 1e9 * keys / load.apply_all(hot, few))
        some = [b"key:%012d" % number for number in random.Random(1).sample(range(4 * keys), 100_000)]
        note("get of a random key, Python, ns", python_get_ns(machine, some))
        note("get of one key, Python, ns", python_get_ns(hot, [b"key:%012d" % 7] * len(some)))
    return {name: median(values) for name, values in samples.items()}


def main() -> None:
    found = measure(rounds=1, keys=25_000) if options.is_quick(__doc__) else measure()
    for name, value in found.items():
        print(f"{name:42} {value:12,.0f}")


if __name__ == "__main__":
    main()
