"""Benchmarks the lease check against `time.monotonic_ns()`.

The limits on their ratio are in `tests/integration/bench/test_scripts.py`, and only `make bench` enforces them.
"""

import time

import pytest

from tenure._bench.suite import held_fence

pytestmark = pytest.mark.benchmark(group="the lease check without a cluster", warmup=True, warmup_iterations=200)


def test_lease_check(benchmark):
    assert benchmark(held_fence().try_lease_read) == 1


def test_monotonic_ns(benchmark):
    assert benchmark(time.monotonic_ns) > 0
