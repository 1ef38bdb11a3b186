"""Generates a small mixed load inside a member's process, measuring each call's latency and checking its result.

The load only runs while the member is the leader. Most calls are lease reads; the rest are quorum reads and counter
increments. A read that misses an acknowledged increment indicates a bug in tenure and is counted in `stale`.
"""

import threading
import time
lazy from collections.abc import Callable

from tenure._core.clock import now_ns
from tenure._process.threads import daemon_thread
from tenure.admin.latency import Latencies, measure_timer_cost_ns
from tenure.engine.protocol import State
from tenure.errors import TenureError
lazy from tenure._observation.schema import MemberDetails
lazy from tenure._store.machine import KeyValueMachine
lazy from tenure.coordinator import Coordinator

__all__ = ["COUNTER_KEY", "Exerciser"]

COUNTER_KEY = b"demo:counter"
CALL_TIMEOUT_S = 1.0
IDLE_PAUSE_S = 0.02
# The calls of one round, in order.
ROUND_CALLS = ("write",) + ("lease_read",) * 8 + ("linearizable_read",) + ("lease_read",) * 6


class Exerciser:
    """Generates the load on a background thread."""

    def __init__(self, coordinator: Coordinator, machine: KeyValueMachine, rate: float) -> None:
        """Start the load, with a target of `rate` calls per second."""
        self._coordinator = coordinator
        self._machine = machine
        self._pause_s = len(ROUND_CALLS) / rate
        self._stop = threading.Event()
        self._latencies = Latencies("lease_read", "linearizable_read", "write")
        self._calls: dict[str, Callable[[], int]] = {
            "lease_read": self._lease_read,
            "linearizable_read": self._linearizable_read,
            "write": self._write,
        }
        self._highest_seen = 0
        self._leadership = {"term": 0, "first_write_ns": 0, "first_lease_read_ns": 0}
        self._counts = {"hits": 0, "misses": 0, "quorum_reads": 0, "writes": 0, "unknown": 0, "failed": 0, "stale": 0}
        self._thread = daemon_thread("tenure-exercise", self._run)
        self._thread.start()

    def close(self) -> None:
        """Stop the load and wait for the call in progress."""
        self._stop.set()
        self._thread.join(2 * CALL_TIMEOUT_S)

    def report(self) -> MemberDetails:
        """Return the counters and latencies so far. Thread-safe."""
        return {
            "fences": dict(self._counts),
            "latencies": self._latencies.summary(),
            "leadership": dict(self._leadership),
        }

    def _run(self) -> None:
        engine = self._coordinator.engine
        while not self._stop.is_set():
            if engine.state is not State.LEADER:
                self._stop.wait(IDLE_PAUSE_S)
                continue
            begin = time.monotonic()
            if (term := engine.status().term) != self._leadership["term"]:
                self._leadership = {"term": term, "first_write_ns": 0, "first_lease_read_ns": 0}
            for kind in ROUND_CALLS:
                if self._stop.is_set():
                    return
                self._measure(kind)
            self._stop.wait(max(0.0, self._pause_s - (time.monotonic() - begin)))

    def _measure(self, kind: str) -> None:
        call = self._calls[kind]
        try:
            duration_ns = call()
        except TenureError as error:
            self._counts["unknown" if error.code == "outcome_unknown" else "failed"] += 1
            self._stop.wait(IDLE_PAUSE_S)
            return
        self._latencies[kind].record(max(0, duration_ns - measure_timer_cost_ns()))

    def _lease_read(self) -> int:
        hit = self._coordinator.try_lease_read() is not None
        self._counts["hits" if hit else "misses"] += 1
        if hit:
            self._record_first_call("first_lease_read_ns")
        begin = time.perf_counter_ns()
        self._coordinator.lease_read(timeout=CALL_TIMEOUT_S)
        duration_ns = time.perf_counter_ns() - begin
        self._check_counter()
        return duration_ns

    def _linearizable_read(self) -> int:
        begin = time.perf_counter_ns()
        self._coordinator.linearizable_read(timeout=CALL_TIMEOUT_S)
        duration_ns = time.perf_counter_ns() - begin
        self._counts["quorum_reads"] += 1
        self._check_counter()
        return duration_ns

    def _write(self) -> int:
        begin = time.perf_counter_ns()
        value = self._coordinator.kv.increment(COUNTER_KEY, timeout=CALL_TIMEOUT_S)
        duration_ns = time.perf_counter_ns() - begin
        self._counts["writes"] += 1
        self._record_first_call("first_write_ns")
        if value <= self._highest_seen:
            self._counts["stale"] += 1
        self._highest_seen = max(self._highest_seen, value)
        return duration_ns

    def _record_first_call(self, what: str) -> None:
        """Record when this kind of call first completed after the member became leader."""
        if not self._leadership[what]:
            self._leadership[what] = now_ns()

    def _check_counter(self) -> None:
        """Count a stale read if the counter is missing an acknowledged increment. Call this after a read fence."""
        value = int(self._machine.get(COUNTER_KEY, True) or 0)
        if value < self._highest_seen:
            self._counts["stale"] += 1
        self._highest_seen = max(self._highest_seen, value)
