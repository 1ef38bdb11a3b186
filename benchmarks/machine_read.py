"""Compares `Coordinator.read` under a lease with `lease_read()` plus a direct call of the same function.

Run `python benchmarks/machine_read.py`. Rounds are interleaved and medians are compared. The target ratio is 2.
"""

import contextlib
import tempfile
import timeit
from pathlib import Path
lazy from collections.abc import Iterator, Sequence

import options
from fence import interleaved

from tenure.coordinator import Coordinator
from tenure.testing import Cluster
lazy from tenure.engine import Command

GOAL = 2.0
CALLS = {"read(function)": "read(function)", "lease_read()": "lease_read()", "bare call": "function(machine)"}


class Counter:
    """A state machine that counts commands."""

    count = 0

    def apply(self, batch: Sequence[Command]) -> list[None]:
        self.count += len(batch)
        return [None] * len(batch)


def count_of(counter: Counter) -> int:
    return counter.count


@contextlib.contextmanager
def leading_counter(directory: Path) -> Iterator[Coordinator]:
    """Yield the coordinator of a single-member cluster."""
    with Cluster(1, machine=Counter, directory=directory) as cluster:
        yield Coordinator(cluster.engines[1])


def measure(rounds: int = 201, count: int = 4_000) -> dict[str, float]:
    """Return each call's median time in ns, and the ratio of `read` to `lease_read` plus a bare call."""
    with tempfile.TemporaryDirectory() as directory, leading_counter(Path(directory)) as coordinator:
        names = {"read": coordinator.read, "lease_read": coordinator.lease_read}
        names |= {"function": count_of, "machine": Counter()}
        timers = {label: timeit.Timer(";".join([call] * 8), globals=names) for label, call in CALLS.items()}
        found = interleaved(
            {label: lambda timer=timer: timer.timeit(count // 8) * 1e9 / count for label, timer in timers.items()},
            rounds,
        )
    return found | {"ratio": found["read(function)"] / (found["lease_read()"] + found["bare call"])}


def main() -> None:
    found = measure(rounds=3) if options.is_quick(__doc__) else measure()
    for label in CALLS:
        print(f"{label:16} {found[label]:8.1f} ns")
    print(f"{'ratio':16} {found['ratio']:8.2f}      goal {GOAL:g}   {'met' if found['ratio'] <= GOAL else 'MISSED'}")


if __name__ == "__main__":
    main()
