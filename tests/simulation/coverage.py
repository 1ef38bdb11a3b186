"""Adds up the simulator's counters over many runs, to show which situations the runs covered.

    coverage = Coverage()
    coverage.add(report)
    print(coverage.table())

A run without violations proves little unless it reached the hard cases. `TARGETS` are the counts that a long run must
reach.
"""

import collections
lazy from collections.abc import Mapping

lazy from tenure.sim.simulation import SimulationReport

__all__ = ["COUNTER_BY_LABEL", "GRANT_TARGETS", "TARGETS", "Coverage"]

# Maps the label of each main row in the coverage table to the name of its counter.
COUNTER_BY_LABEL: dict[str, str] = {
    "client operations": "operations",
    "elections": "elections",
    "restarts inside a promise": "restarts_in_promise",
    "transfers completed": "transfers_done",
    "transfers aborted": "transfers_aborted",
    "late TimeoutNow messages": "late_timeout_now",
    "membership changes": "changes",
    "reads in the last 5 ms of a lease": "late_lease_reads",
    "grants begun": "grant_spans",
    "holders paused for delaying commits": "grant_pauses",
    "snapshots taken": "snapshots",
    "snapshots installed": "snapshots_installed",
    "disk stalls": "disk_stalls",
    "leaders that gave up on a stalled disk": "disk_step_downs",
    "disk failures": "disk_failures",
    "clock jumps": "clock_jumps",
    "partitions": "partitions",
    "crashes": "crashes",
    "pauses": "pauses",
    "writes tried again": "retries",
    "retried writes that had taken effect": "duplicates_refused",
    "unknown outcomes": "unknown",
    "fault pauses after a stall": "calms",
}
TARGETS: dict[str, int] = {
    "operations": 10_000_000,
    "elections": 10_000,
    "restarts_in_promise": 1_000,
    "transfers_aborted": 1_000,
    "changes": 1_000,
    "late_lease_reads": 1_000,
    "lease_read_percent": 50,
}
GRANT_TARGETS: dict[str, int] = TARGETS | {
    "late_lease_reads": 0,
    "lease_read_percent": 0,
    "grant_spans": 10_000,
    "grant_read_percent": 34,
}


class Coverage:
    """Adds up the counters of reports. Not thread-safe."""

    def __init__(self) -> None:
        self.counters: collections.Counter[str] = collections.Counter()
        self.runs = 0
        self.simulated_ns = 0
        self.violations = 0

    def add(self, report: SimulationReport) -> None:
        """Add a run's counters."""
        self.counters.update(report.counters)
        self.runs += 1
        self.simulated_ns += report.simulated_ns
        self.violations += not report.ok

    @property
    def reads(self) -> int:
        """The number of reads that reached a member: lease reads, grant reads and ReadIndex reads."""
        names = ("lease_reads", "grant_reads", "read_index_leader", "read_index_follower")
        return sum(self.counters[name] for name in names)

    @property
    def lease_read_percent(self) -> float:
        """The percentage of reads that were answered under a lease."""
        return 100 * self.counters["lease_reads"] / self.reads if self.reads else 0.0

    @property
    def grant_read_percent(self) -> float:
        """The percentage of reads that a follower answered under a grant."""
        return 100 * self.counters["grant_reads"] / self.reads if self.reads else 0.0

    def reached(self, name: str) -> float:
        """Return the current value of the counter or percentage called `name`."""
        shares = {"lease_read_percent": self.lease_read_percent, "grant_read_percent": self.grant_read_percent}
        return shares.get(name, self.counters[name])

    def lacking(self, targets: Mapping[str, int] = TARGETS) -> dict[str, int]:
        """Return the targets that have not been reached."""
        return {name: wanted for name, wanted in targets.items() if self.reached(name) < wanted}

    def table(self, targets: Mapping[str, int] | None = None) -> str:
        """Format the main counters, one per line, with their targets."""
        rows = [("runs", str(self.runs), ""), ("simulated seconds", f"{self.simulated_ns / 1e9:.0f}", "")]
        for label, name in COUNTER_BY_LABEL.items():
            wanted = (targets or {}).get(name)
            rows.append((label, f"{self.counters[name]}", "" if wanted is None else f"of {wanted}"))
        for label, name in (("reads by lease", "lease_read_percent"), ("reads by grant", "grant_read_percent")):
            share = (targets or {}).get(name)
            rows.append((label, f"{self.reached(name):.1f} %", "" if share is None else f"of {share} %"))
        rows.append(("runs with a violation", str(self.violations), ""))
        width = max(len(label) for label, _, _ in rows)
        return "\n".join(f"{label:<{width}}  {value:>12}  {wanted}".rstrip() for label, value, wanted in rows)

    def as_json(self) -> dict[str, object]:
        """Return all counts as JSON-compatible data."""
        return {
            "runs": self.runs,
            "violations": self.violations,
            "simulated_ns": self.simulated_ns,
            "lease_read_percent": round(self.lease_read_percent, 3),
            "grant_read_percent": round(self.grant_read_percent, 3),
            "counters": dict(self.counters),
        }
