"""Keeps the last few thousand durations of each kind of call, for computing current percentiles.

Each kind has a single writer thread, and any thread may read. Recording writes to a ring buffer without locking, so a
concurrent summary can be off by one sample.
"""

import math
import threading
import time
from array import array
from bisect import bisect_left
lazy from collections.abc import Callable

lazy from tenure._observation.schema import Histogram

__all__ = ["Latencies", "LatencyRing", "measure_timer_cost_ns"]

MAX_SAMPLES = 4096
PROBES = 16
PROBE_BOUNDS_NS = [digit * 10**power for power in range(1, 6) for digit in (1, 2, 5)]


class LatencyRing:
    """A ring buffer of the latest durations of one kind of call, in nanoseconds."""

    def __init__(self, kept: int = MAX_SAMPLES) -> None:
        self._samples = array("q", bytes(8 * kept))
        self._capacity = kept
        self.count = 0

    def record(self, duration_ns: int) -> None:
        """Record one duration."""
        self._samples[self.count % self._capacity] = duration_ns
        self.count += 1

    def summary(self) -> dict[str, int]:
        """Return the count and, unless it is 0, the median and 99th percentile of the recent durations."""
        count = self.count
        ordered = sorted(self._samples[: min(count, self._capacity)])
        if not ordered:
            return {"count": 0}
        return {"count": count, "p50_ns": percentile(ordered, 0.5), "p99_ns": percentile(ordered, 0.99)}


def percentile(ordered: list[int], share: float) -> int:
    """Return a percentile of a sorted list by the nearest-rank method. `share` is a fraction, such as 0.99."""
    return ordered[max(0, math.ceil(share * len(ordered)) - 1)]


class Latencies:
    """Tracks the last 4096 latencies for each kind of call. Record one with `latencies[kind].record(duration_ns)`."""

    def __init__(self, *kinds: str) -> None:
        """Create an empty buffer for each kind of call.

        Args:
            *kinds: the names to record durations under, such as "write".
        """
        self._rings = {kind: LatencyRing() for kind in kinds}

    def __getitem__(self, kind: str) -> LatencyRing:
        return self._rings[kind]

    def summary(self) -> dict[str, dict[str, int]]:
        """Return statistics for each kind of call.

        `count` is the total number of recorded calls. Unless it is 0, `p50_ns` and `p99_ns` give the median and the
        99th percentile of the recent latencies.
        """
        return {kind: ring.summary() for kind, ring in self._rings.items()}


class LeaseReadProbe:
    """Builds a latency histogram from synthetic lease reads, since timing a read costs more than the read itself."""

    def __init__(self, try_lease_read: Callable[[], int | None]) -> None:
        self._try_lease_read = try_lease_read
        self._lock = threading.Lock()
        self._counts = [0] * (len(PROBE_BOUNDS_NS) + 1)
        self._sum_ns = 0

    def sample(self) -> Histogram:
        """Time a few reads if this member holds the lease, then return the histogram of all reads timed so far."""
        read, clock, timer_ns = self._try_lease_read, time.perf_counter_ns, measure_timer_cost_ns()
        with self._lock:
            for _ in range(PROBES):
                begin = clock()
                index = read()
                duration_ns = clock() - begin - timer_ns
                if index is None:
                    break
                self._counts[bisect_left(PROBE_BOUNDS_NS, duration_ns)] += 1
                self._sum_ns += max(0, duration_ns)
            return {"bounds_ns": list(PROBE_BOUNDS_NS), "counts": list(self._counts), "sum_ns": self._sum_ns}


def measure_timer_cost_ns() -> int:
    """Measure the timer's current overhead, to be subtracted from a measurement.

    Do not cache the result. The overhead varies with machine load, sometimes by more than the duration of a lease read.
    """
    read = time.perf_counter_ns
    costs = []
    for _ in range(PROBES):
        begin = read()
        costs.append(read() - begin)
    return sorted(costs)[PROBES // 2]
