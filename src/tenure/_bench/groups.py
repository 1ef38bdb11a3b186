"""Measures the total throughput and idle overhead of many Raft groups running in three processes."""

import time
from pathlib import Path
from tempfile import TemporaryDirectory
lazy from collections.abc import Callable

from tenure._bench.live import LiveCluster
from tenure._bench.results import Finding, Goal
from tenure._bench.suite import CALLERS, PAYLOAD_BYTES, Report
from tenure._bench.timing import summarize

GROUP_COUNTS = (1, 16, 256)
SETTLE_S = 1.0
IDLE_DURATION_S = 5.0
BUSY_DURATION_S = 2.0


def measure_idle_cpu_percent(live: LiveCluster) -> float:
    """Measure the three idle members' CPU use, in percent of a core."""
    time.sleep(SETTLE_S)
    began, before = time.monotonic_ns(), sum(live.call_all("cpu_ns"))
    time.sleep(IDLE_DURATION_S)
    return 100 * (sum(live.call_all("cpu_ns")) - before) / (time.monotonic_ns() - began)


def run(directory: Path | None, progress: Callable[[str, float], None]) -> Report:
    """Measure 1, 16 and 256 groups. Calls `progress` with each step and the fraction completed."""
    began = time.monotonic()
    report = Report()
    idle, rates, memory = {}, {}, {}
    for turn, count in enumerate(GROUP_COUNTS):
        with TemporaryDirectory(prefix="tenure-bench-", dir=directory) as folder:
            progress(f"{count} groups", turn / len(GROUP_COUNTS))
            live = LiveCluster(Path(folder), PAYLOAD_BYTES, groups=count)
            try:
                idle[count] = measure_idle_cpu_percent(live)
                memory[count] = live.call_leader("resident_bytes")
                live.call_leader("saturate", CALLERS, 0.2)
                rates[count] = live.call_leader("saturate", CALLERS, BUSY_DURATION_S)
            finally:
                live.close()
    for count, outcome in rates.items():
        latency = summarize(outcome["latencies_ns"])
        report.findings.append(
            Finding(
                f"durable writes, {CALLERS} callers, groups: {count}",
                outcome["completed"] / outcome["elapsed_ns"] * 1e9,
                "writes/s",
                reference=rates[1]["completed"] / rates[1]["elapsed_ns"] * 1e9,
                reference_name="one group",
                note=f"p50 {latency.p50 / 1e6:.2f} ms, p99 {latency.p99 / 1e6:.2f} ms; "
                f"{outcome['completed'] / max(1, outcome['batches']):.1f} writes a sync",
            )
        )
    for count, share in idle.items():
        report.findings.append(
            Finding(
                f"idle, three members, groups: {count}",
                share,
                "% of a core",
                goal=Goal("value", "<=", 5.0) if count > 1 else None,
            )
        )
    for count in GROUP_COUNTS[1:]:
        cost = (memory[count] - memory[1]) / (count - 1) / 1024
        report.findings.append(Finding(f"memory of a further group, of {count}", cost, "KiB"))
    report.seconds = time.monotonic() - began
    return report
