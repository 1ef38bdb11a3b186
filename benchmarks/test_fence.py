"""The fence stays cheaper than the clock call that users would compare it with."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))

import fence as bench
import machine_read

ATTEMPTS = 5


@pytest.fixture(autouse=True)
def only_with_timing(request: pytest.FixtureRequest) -> None:
    if request.config.getoption("benchmark_disable"):
        pytest.skip("it judges speed, and --benchmark-disable asks for no timing")


def best(name: str) -> float:
    """The smallest ratio of a few measurements: noise of a shared machine only ever adds."""
    return min(bench.measure(rounds=101, count=1_000)[name] for _ in range(ATTEMPTS))


def test_the_fence_from_python_costs_less_than_reading_the_clock_from_python() -> None:
    assert best("Python ratio") <= 0.95


def test_the_compiled_fence_costs_little_more_than_the_clock_reading_in_it() -> None:
    assert best("compiled ratio") <= bench.COMPILED_GOAL


def test_a_read_of_a_python_machine_costs_at_most_twice_the_fence_and_the_call() -> None:
    assert machine_read.measure()["ratio"] <= machine_read.GOAL
