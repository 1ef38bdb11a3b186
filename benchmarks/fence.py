"""Compares the cost of a lease check with that of the clock call inside it.

Rounds are interleaved so that noise affects all candidates equally, and medians are compared. The targets are at most
0.9 x `time.monotonic_ns()` from Python, and at most 1.15 x one clock read from compiled code.
"""

import time
from collections.abc import Callable
from statistics import median

import options

from tenure._bench import load
from tenure._bench.suite import held_fence
from tenure._bench.timing import call_ns

PYTHON_GOAL = 0.9
COMPILED_GOAL = 1.15


def interleaved(candidates: dict[str, Callable[[], float]], rounds: int) -> dict[str, float]:
    """Run the candidates alternately and return each one's median."""
    samples: dict[str, list[float]] = {name: [] for name in candidates}
    for _ in range(rounds):
        for name, candidate in candidates.items():
            samples[name].append(candidate())
    return {name: median(values) for name, values in samples.items()}


def measure(rounds: int = 401, count: int = 2_000) -> dict[str, float]:
    """Return each candidate's median time in ns, and the two ratios."""
    checked = held_fence()
    assert checked.try_lease_read() is not None
    read = checked.try_lease_read
    found = interleaved(
        {
            "fence from Python": lambda: call_ns(read, count),
            "time.monotonic_ns()": lambda: call_ns(time.monotonic_ns, count),
            "compiled fence": lambda: load.fence_loop_ns(checked, count)[0] / count,
            "compiled clock reading": lambda: load.clock_loop_ns(count)[0] / count,
        },
        rounds,
    )
    found["Python ratio"] = found["fence from Python"] / found["time.monotonic_ns()"]
    found["compiled ratio"] = found["compiled fence"] / found["compiled clock reading"]
    return found


def main() -> None:
    found = measure(rounds=3) if options.is_quick(__doc__) else measure()
    for name, value in found.items():
        if name.endswith("ratio"):
            goal = PYTHON_GOAL if name.startswith("Python") else COMPILED_GOAL
            print(f"{name:24} {value:8.3f}   goal {goal}   {'met' if value <= goal else 'MISSED'}")
        else:
            print(f"{name:24} {value:8.1f} ns")


if __name__ == "__main__":
    main()
