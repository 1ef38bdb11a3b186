"""The lease benchmark's results, their performance goals, and their conversion to JSON."""

from dataclasses import dataclass, field
from statistics import median
from typing import Any
lazy from collections.abc import Iterator

from tenure._bench.results import Finding, Goal, finding_from_rounds, ratio_at_most
from tenure._bench.timing import Rounds, median_round, percentile
lazy from tenure._bench.leases.loads import Load
lazy from tenure._bench.leases.timeline import Timeline

PERCENTILES = {"p50": (0.5, 1), "p99": (0.99, 100), "p99.9": (0.999, 1000)}  # (fraction, minimum number of calls)
MAX_SLOWDOWN = ratio_at_most(1.2)
MAX_PERCENT_WITH_MESSAGES = Goal("value", "<=", 0.01)


@dataclass(slots=True)
class Side:
    """One cluster's measurements (lease reads or ReadIndex) for one table row."""

    timings: Rounds = field(default_factory=Rounds)
    rounds: int = 0  # quorum rounds
    misses: int = 0
    writes: int = 0

    @property
    def calls(self) -> int:
        """How many calls were timed."""
        return len(self.timings.all())

    @property
    def medians_ns(self) -> list[float]:
        """The p50 of each round."""
        return [percentile(sorted(timings), 0.5) for timings in self.timings]

    def percentiles_ns(self) -> dict[str, float | None]:
        """Return p50, p99 and p99.9 of all calls. A percentile is None if there are too few calls."""
        ordered = sorted(self.timings.all())
        return {
            name: percentile(ordered, fraction) if len(ordered) >= needed else None
            for name, (fraction, needed) in PERCENTILES.items()
        }

    def as_dict(self) -> dict[str, Any]:
        """Convert to a dict for JSON."""
        return {
            "calls": self.calls,
            **{f"{name}_ns": value for name, value in self.percentiles_ns().items()},
            "quorum_rounds_per_read": round(self.rounds / self.calls, 6),
            "reads_without_a_lease": self.misses,
            "writes": self.writes,
        }


@dataclass(slots=True)
class Row:
    """The results for one kind of call at a given load and network delay."""

    call: str
    load: Load
    delay_ms: int
    lease: Side = field(default_factory=Side)
    read_index: Side = field(default_factory=Side)

    @property
    def medians_ns(self) -> tuple[float, float]:
        """The p50 latencies of lease reads and ReadIndex reads, taken from the round with the median ratio."""
        return median_round(zip(self.lease.medians_ns, self.read_index.medians_ns, strict=True))

    @property
    def ratio(self) -> float:
        """The p50 latency of ReadIndex reads divided by that of lease reads."""
        lease_ns, read_index_ns = self.medians_ns
        return read_index_ns / lease_ns

    def as_dict(self) -> dict[str, Any]:
        """Convert to a dict for JSON."""
        lease_ns, read_index_ns = self.medians_ns
        return {
            "call": self.call,
            "load": self.load.name,
            "callers": self.load.callers,
            "calls_per_s": self.load.rate,
            "delay_ms": self.delay_ms,
            "lease": self.lease.as_dict() | {"p50_ns": lease_ns},
            "read_index": self.read_index.as_dict() | {"p50_ns": read_index_ns},
            "ratio": round(self.ratio, 2),
        }


@dataclass(frozen=True, slots=True)
class Comparison:
    """All results of a run.

    Attributes:
        rows: the table's rows, in order.
        round_trips_ns: the median round trip through the relay, keyed by the delay in milliseconds.
        clock_ns: the overhead that reading the clock adds to each timing.
        wakeup_ns: the median time that a caller takes to wake up under a fixed-rate load, measured with an empty call.
        timeline: the events after the leader was cut off.
        skipped: the skipped calls, each with an installation hint.
        seconds: how long the run took.
    """

    rows: list[Row]
    round_trips_ns: dict[int, float]
    clock_ns: float
    wakeup_ns: float
    timeline: Timeline
    skipped: list[str]
    seconds: float

    @property
    def findings(self) -> list[Finding]:
        """The results that are checked against a performance goal."""
        sides = [row.lease for row in self.rows if row.load.has_writers]
        calls, asked = sum(side.calls for side in sides), sum(max(side.misses, side.rounds) for side in sides)
        goal = MAX_PERCENT_WITH_MESSAGES
        name = f"of {calls:,} reads beside writers, those that sent a message"
        return [*self._slowdowns(), Finding(name, 100 * asked / calls, "%", goal=goal, floor=goal)]

    def _slowdowns(self) -> Iterator[Finding]:
        """Compare the p50 of lease reads at the longest delay with their p50 without delay."""
        undelayed = {(row.call, row.load): row for row in self.rows if row.delay_ms == 0}
        for row in self.rows:
            if row.delay_ms == max(self.round_trips_ns):
                pairs = zip(row.lease.timings, undelayed[row.call, row.load].lease.timings, strict=True)
                turns = [(median(far) / 1e3, median(near) / 1e3) for far, near in pairs]
                name = f"{row.call} under a lease at {row.delay_ms} ms, {row.load.name}, p50"
                yield finding_from_rounds(name, "us", turns, "without delay", goal=MAX_SLOWDOWN, floor=MAX_SLOWDOWN)

    def as_dict(self) -> dict[str, Any]:
        """Convert to a dict for JSON."""
        return {
            "rows": [row.as_dict() for row in self.rows],
            "round_trips": [{"delay_ms": delay, "p50_ns": trip} for delay, trip in self.round_trips_ns.items()],
            "clock_ns": self.clock_ns,
            "wakeup_ns": self.wakeup_ns,
            "timeline": self.timeline.as_dict(),
            "findings": [finding.as_dict() for finding in self.findings],
            "left_out": self.skipped,
        }
