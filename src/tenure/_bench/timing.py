"""Numbers from many timings: summaries, medians of rounds, and loops that time a call."""

from __future__ import annotations

import time
from array import array
from dataclasses import dataclass
from statistics import median
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

__all__ = [
    "Rounds",
    "Summary",
    "call_ns",
    "clock_cost_ns",
    "each_call_ns",
    "in_turns",
    "median_round",
    "percentile",
    "processor_seconds",
    "summarize",
    "supports",
]

T = TypeVar("T")

MIN_ABOVE = 10  # timings above a percentile


@dataclass(frozen=True, slots=True)
class Summary:
    """What a set of timings looks like."""

    n: int
    min: float
    p50: float
    p90: float
    p99: float
    p99_9: float
    max: float

    def as_dict(self, scale: float = 1.0) -> dict[str, float]:
        """By the names people know, each divided by `scale`."""
        named = {
            "min": self.min,
            "p50": self.p50,
            "p90": self.p90,
            "p99": self.p99,
            "p99.9": self.p99_9,
            "max": self.max,
        }
        return {"n": self.n} | {name: round(value / scale, 4) for name, value in named.items()}


def percentile(ordered: Sequence[float], fraction: float) -> float:
    """The smallest value that at least `fraction` of them do not exceed."""
    if not ordered:
        raise ValueError("no timings")
    rank = -(-len(ordered) * fraction // 1)  # rounded up
    return ordered[min(len(ordered), max(1, int(rank))) - 1]


def supports(count: int, fraction: float) -> bool:
    """Whether so many timings have ten above this percentile.

    The p99 of a hundred timings is nearly their maximum, which says only whether they met a stall.
    """
    return round(count * (1 - fraction), 6) >= MIN_ABOVE


def summarize(values: Iterable[float]) -> Summary:
    """The summary of timings in any order."""
    ordered = sorted(values)
    p50, p90, p99, p99_9 = (percentile(ordered, fraction) for fraction in (0.5, 0.9, 0.99, 0.999))
    return Summary(len(ordered), ordered[0], p50, p90, p99, p99_9, ordered[-1])


def median_round(rounds: Iterable[Sequence[float]]) -> tuple[float, float]:
    """Return the value and the reference of the round with the median ratio.

    A change of the machine's speed meets both sides of a round, so the two medians could come from different speeds.
    An even count has two rounds in the middle. The earlier one counts, since that favours neither side.
    """
    pairs = [(value, reference) for value, reference in rounds]
    by_ratio = sorted(range(len(pairs)), key=lambda number: pairs[number][0] / pairs[number][1])
    return pairs[min(by_ratio[(len(pairs) - 1) // 2], by_ratio[len(pairs) // 2])]


class Rounds:
    """The timings of one candidate, round by round."""

    def __init__(self) -> None:
        self._rounds: list[array[int]] = []

    def add(self, values: array[int]) -> None:
        """Another round."""
        self._rounds.append(values)

    def __len__(self) -> int:
        return len(self._rounds)

    def __iter__(self) -> Iterator[array[int]]:
        return iter(self._rounds)

    def percentiles(self, fraction: float) -> list[float]:
        """The percentile of each round. Empty unless every round `supports` it."""
        if not supports(min(map(len, self._rounds)), fraction):
            return []
        return [percentile(sorted(values), fraction) for values in self._rounds]

    def paired_with(self, other: Rounds, fraction: float) -> list[tuple[float, float]]:
        """Each round's percentile, with `other`'s in the same round. Empty if the rounds are too short."""
        return list(zip(self.percentiles(fraction), other.percentiles(fraction), strict=False))

    def all(self) -> array[int]:
        """Every timing."""
        together = array("q")
        for values in self._rounds:
            together.extend(values)
        return together


def in_turns(rounds: int, limit_s: float, ours: Callable[[], T], theirs: Callable[[], T]) -> Iterator[tuple[T, T]]:
    """Yield (ours, theirs) for up to `rounds` turns, and at least one. The two alternate in going first."""
    end = time.monotonic() + limit_s
    for turn in range(rounds):
        if turn and time.monotonic() > end:
            return
        if turn % 2:
            value = ours()
            yield value, theirs()
        else:
            reference = theirs()
            yield ours(), reference


def processor_seconds(processes: Iterable[int]) -> float:
    """What these processes, each with all of its threads, have used so far."""
    # The clock that clock_getcpuclockid(3) names, which Python lacks. /proc counts only in steps of 10 ms.
    return sum(time.clock_gettime(~process << 3 | 2) for process in processes)


def call_ns(call: Callable[[], object], count: int) -> float:
    """Nanoseconds a call, with an eighth of a loop's turn in it."""
    turns = range(count // 8)
    begin = time.perf_counter_ns()
    for _ in turns:
        call()
        call()
        call()
        call()
        call()
        call()
        call()
        call()
    return (time.perf_counter_ns() - begin) / (len(turns) * 8)


def clock_cost_ns() -> float:
    """The nanoseconds that reading the clock adds to the timing of a single call."""
    clock = time.perf_counter_ns
    return median(ended - began for began, ended in [(clock(), clock()) for _ in range(1001)])


def each_call_ns(call: Callable[[], object], count: int) -> array[int]:
    """Nanoseconds of each call, one reading of the clock included."""
    clock = time.perf_counter_ns
    found = array("q")
    note = found.append
    for _ in range(count):
        begin = clock()
        call()
        note(clock() - begin)
    return found
