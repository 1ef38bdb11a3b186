"""Compares the latency of ReadIndex reads and durable writes with the skeleton, a baseline without Raft.

The two clusters are measured alternately on the same cores, each with a single caller. For fairness, the callers are
either both Python or both compiled. Python takes a few microseconds between calls, during which the event loops go back
to sleep, so each call costs an extra wake-up.

The performance goals apply when the leader has its own core (`placement.separate_cores`). The goals for reads also
apply when all members share one core. Results without pinning are reported, but have no goal.
"""

import time
from dataclasses import dataclass
from functools import partial
lazy from array import array
lazy from collections.abc import Callable, Iterator, Sequence

from tenure._bench import placement
from tenure._bench.results import Finding, Shape, ratio_at_most
from tenure._bench.timing import Rounds, median_round, percentile, summarize
lazy from tenure._bench.live import LiveCluster
lazy from tenure._bench.placement import Placement
lazy from tenure._bench.skeleton_cluster import BareCluster

P50, P99 = ("p50", 0.5, 1.3, 1.6), ("p99", 0.99, 2.0, None)  # label, fraction, target ratio, worst acceptable ratio
WRITE_P50 = ("p50", 0.5, 1.2, 1.6)


@dataclass(frozen=True, slots=True)
class Series:
    """A benchmark case: the call to time, the cores to run on, and the percentiles to report with their goals."""

    name: str
    method: str  # a method that both `LiveMember` and `BareCluster` have
    where: Placement
    suffix: str
    points: tuple[tuple[str, float, float, float | None], ...]
    has_goal: bool = True


@dataclass(frozen=True, slots=True)
class Compared:
    """The results of `measure_rounds`."""

    findings: list[Finding]
    shapes: list[Shape]


def all_series(cores: Sequence[int]) -> list[Series]:
    """Return the series to measure, in the order of the report."""
    apart, one_core, anywhere = (
        make(cores, 3) for make in (placement.separate_cores, placement.single_core, placement.any_core)
    )
    series = [
        Series("ReadIndex", "reads", apart, "", (P50, P99)),
        Series("ReadIndex", "compiled_reads", apart, ", compiled caller", (P50, P99)),
        Series("durable write", "writes", apart, "", (WRITE_P50, P99)),
        Series("durable write", "compiled_writes", apart, ", compiled caller", (P50, P99)),
    ]
    if len(cores) > 1:
        series[2:2] = [
            Series("ReadIndex", "reads", one_core, ", one core", (P50,)),
            Series("ReadIndex", "compiled_reads", one_core, ", one core, compiled", (P50,)),
            Series("ReadIndex", "reads", anywhere, ", unpinned", (P50,), has_goal=False),
        ]
    return series


def measure_rounds(
    live: LiveCluster,
    bare: BareCluster,
    *,
    rounds: int,
    reads: int,
    writes: int,
    limit_s: float,
    step: Callable[[], None],
) -> Compared:
    """Measure up to `rounds` rounds, stopping early after `limit_s`. Calls `step` after each round."""
    cores = placement.available_cores()
    series = all_series(cores)
    ours, theirs = [Rounds() for _ in series], [Rounds() for _ in series]

    def one_turn(order: Sequence[int], *, keep: bool, ours_first: bool = False) -> None:
        for i in order:
            case = series[i]
            count = reads if "read" in case.method else writes
            candidates: list[tuple[Sequence[int], Callable[[], array[int]], Rounds]] = [
                (bare.processes, partial(getattr(bare, case.method), count), theirs[i]),
                (live.processes, partial(live.call_leader, case.method, count), ours[i]),
            ]
            for processes, call, into in reversed(candidates) if ours_first else candidates:
                case.where.apply(processes)
                timings = call()
                if keep:
                    into.add(timings[len(timings) // 10 :])  # drop the first 10%, when threads are still waking up

    indexes = range(len(series))
    one_turn(indexes, keep=False)  # warm up buffers, caches and branch predictors
    end = time.monotonic() + limit_s
    for turn in range(rounds):
        if turn >= 2 and time.monotonic() > end:
            break
        first = turn % len(series)
        # Disk throttling penalizes whatever runs later, so rotate the series and alternate which cluster goes first.
        one_turn([*indexes[first:], *indexes[:first]], keep=True, ours_first=turn % 2 == 1)
        step()
    for processes in (live.processes, bare.processes):
        placement.any_core(cores, 3).apply(processes)
    together = zip(series, ours, theirs, strict=True)
    findings = [finding for case, own, other in together for finding in percentile_findings(case, own, other)]
    shapes = [
        Shape(case.name, list(own.all()), list(other.all()))
        for case, own, other in zip(series, ours, theirs, strict=True)
        if case.suffix == ""
    ]
    return Compared(findings, shapes)


def percentile_findings(series: Series, ours: Rounds, theirs: Rounds) -> Iterator[Finding]:
    """Yield a finding for each percentile of the series."""
    caller = "in compiled code" if series.method.startswith("compiled") else "in Python"
    for label, fraction, goal, floor in series.points:
        turns = ours.paired_with(theirs, fraction)
        of_all = [percentile(sorted(side.all()), fraction) for side in (ours, theirs)]
        value_ns, reference_ns = median_round(turns) if turns else of_all
        yield Finding(
            f"{series.name} {label}{series.suffix}",
            value_ns / 1e3,
            "us",
            reference=reference_ns / 1e3,
            reference_name="skeleton",
            goal=ratio_at_most(goal) if series.has_goal else None,
            floor=ratio_at_most(floor) if series.has_goal and floor is not None else None,
            samples=summarize(ours.all()),
            reference_samples=summarize(theirs.all()),
            note=f"{len(ours)} rounds; both callers {caller}; cores: {series.where.name}",
            turns=tuple(own / other for own, other in turns),
        )
