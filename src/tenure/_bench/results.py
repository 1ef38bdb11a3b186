"""Benchmark findings, their goals, and their formatting."""

from dataclasses import dataclass, field
from typing import Any
lazy from collections.abc import Sequence

from tenure._bench.timing import median_round
lazy from tenure._bench.timing import Summary

HEADLINE = "lease_read() against ReadIndex"  # the name of the first finding
GET_HEADLINE = "kv.get() against ReadIndex"  # the name of the second finding, shown first in the README's table
UNIT_NS = {"ns": 1.0, "us": 1e3, "ms": 1e6}
GLOSSARY = {
    "fence": "the check of the leader's lease that makes a read from memory safe",
    "lease_read": "the lease check on a running leader; it sends no message",
    "kv.get": "a lease check plus a key lookup: the usual cost of a read on the leader",
    "grant": 'allows a follower to read from memory too, with Config(reads="everywhere")',
    "ReadIndex": "a read without a lease, which asks a majority of the members",
    "durable": "synced to the disks of a majority before the call returns",
    "skeleton": "the same messages and disk syncs without Raft or a store: the baseline for this machine",
    "p50": "the median; half of the calls were faster",
    "p99": "99 of 100 calls were faster",
    "stand-alone": "one Redis server that neither replicates nor writes to disk",
    "apply loop": "how fast one core turns log entries into keys",
}


@dataclass(frozen=True, slots=True)
class Goal:
    """A performance target: an upper or lower bound on a finding's value, or on its ratio to the reference."""

    of: str  # "ratio" or "value"
    sign: str  # "<=" or ">="
    bound: float

    def __str__(self) -> str:
        return f"{self.of} {self.sign} {self.bound:g}"

    def is_met_by(self, finding: Finding) -> bool:
        """Whether the finding is within the bound."""
        measured = finding.ratio if self.of == "ratio" else finding.value
        if measured is None:
            raise ValueError(f"{finding.name} has no ratio")
        return measured <= self.bound if self.sign == "<=" else measured >= self.bound


def ratio_at_most(bound: float) -> Goal:
    """Return a goal that limits a value to `bound` times its reference."""
    return Goal("ratio", "<=", bound)


@dataclass(frozen=True, slots=True)
class Finding:
    """One line of the report. `value` and `reference` are in `unit`, and `turns` holds each round's ratio."""

    name: str
    value: float
    unit: str
    reference: float | None = None
    reference_name: str | None = None
    goal: Goal | None = None
    floor: Goal | None = None
    samples: Summary | None = None
    reference_samples: Summary | None = None
    note: str | None = None
    turns: tuple[float, ...] = ()

    @property
    def ratio(self) -> float | None:
        """The value as a multiple of its reference."""
        return self.value / self.reference if self.reference else None

    @property
    def met(self) -> bool | None:
        """Whether the goal is met, or None if there is no goal."""
        return None if self.goal is None else self.goal.is_met_by(self)

    @property
    def floor_met(self) -> bool | None:
        """Whether the minimum requirement is met, or None if there is none."""
        return None if self.floor is None else self.floor.is_met_by(self)

    def as_dict(self) -> dict[str, Any]:
        """Convert to a dict for JSON."""
        scale = UNIT_NS.get(self.unit, 1.0)
        return {
            "name": self.name,
            "value": round(self.value, 4),
            "unit": self.unit,
            "reference": None if self.reference is None else round(self.reference, 4),
            "reference_name": self.reference_name,
            "ratio": None if self.ratio is None else round(self.ratio, 4),
            "goal": None if self.goal is None else str(self.goal),
            "met": self.met,
            "floor": None if self.floor is None else str(self.floor),
            "floor_met": self.floor_met,
            "samples": None if self.samples is None else self.samples.as_dict(scale),
            "reference_samples": None if self.reference_samples is None else self.reference_samples.as_dict(scale),
            "note": self.note,
            "turns": [round(ratio, 4) for ratio in self.turns],
        }


def finding_from_rounds(
    name: str,
    unit: str,
    turns: Sequence[tuple[float, float]],
    reference_name: str,
    *,
    goal: Goal | None = None,
    floor: Goal | None = None,
    samples: Summary | None = None,
    reference_samples: Summary | None = None,
    note: str | None = None,
) -> Finding:
    """Build a finding from each round's (value, reference), using the round with the median ratio."""
    value, reference = median_round(turns)
    return Finding(
        name,
        value,
        unit,
        reference=reference,
        reference_name=reference_name,
        goal=goal,
        floor=floor,
        samples=samples,
        reference_samples=reference_samples,
        note=note,
        turns=tuple(own / other for own, other in turns),
    )


@dataclass(frozen=True, slots=True)
class Shape:
    """A latency distribution to plot. `bare` holds the latencies of the baseline without Raft, if it was measured."""

    name: str
    nanoseconds: list[int]
    bare: list[int] = field(default_factory=list)


def glossary_for(findings: Sequence[Finding]) -> dict[str, str]:
    """Return the definitions of the terms that these findings use."""
    text = " ".join(f"{finding.name} {finding.reference_name}" for finding in findings)
    used = {term: meaning for term, meaning in GLOSSARY.items() if term in text}
    return {"ratio": "the value divided by its reference; the round with the median ratio is shown", **used}


def number(value: float | None) -> str:
    """Format a number with four significant digits. Numbers of 1,000 or more are shown as integers."""
    if value is None:
        return ""
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.4g}"


def times(ratio: float) -> str:
    """Format a ratio of any size: 1.25, 22.4, 85,000."""
    return f"{ratio:,.0f}" if ratio >= 99.5 else f"{ratio:.3g}"


def format_ratio(ratio: float | None) -> str:
    """Format a ratio for a table, such as 1.25 or 0.50. Very small ratios are shown as fractions, such as 1/650."""
    if ratio is None:
        return ""
    return f"1/{times(1 / ratio)}" if 0 < ratio < 0.02 else f"{ratio:.2f}"
