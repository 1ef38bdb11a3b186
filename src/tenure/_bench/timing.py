"""Timing loops and summary statistics."""

import time
from array import array
from dataclasses import dataclass
from statistics import median
lazy from collections.abc import Callable, Iterable, Iterator, Sequence

MIN_TAIL_SAMPLES = 10  # a percentile is only meaningful if at least this many samples lie above it


@dataclass(frozen=True, slots=True)
class Summary:
    """The count, range and percentiles of a set of timings."""

    n: int
    min: float
    p50: float
    p90: float
    p99: float
    p99_9: float
    max: float

    def as_dict(self, scale: float = 1.0) -> dict[str, float]:
        """Return the fields for JSON, with the timings divided by `scale`."""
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
    """Return the nearest-rank percentile of sorted values."""
    if not ordered:
        raise ValueError("cannot compute a percentile: there are no timings")
    rank = -(-len(ordered) * fraction // 1)  # rounded up
    return ordered[min(len(ordered), max(1, int(rank))) - 1]


def has_enough_samples(count: int, fraction: float) -> bool:
    """Whether at least ten of `count` timings lie above this percentile.

    With fewer, the percentile is close to the maximum, so it only shows whether a stall happened to occur.
    """
    return round(count * (1 - fraction), 6) >= MIN_TAIL_SAMPLES


def summarize(values: Iterable[float]) -> Summary:
    """Summarize timings, which need not be sorted."""
    ordered = sorted(values)
    p50, p90, p99, p99_9 = (percentile(ordered, fraction) for fraction in (0.5, 0.9, 0.99, 0.999))
    return Summary(len(ordered), ordered[0], p50, p90, p99, p99_9, ordered[-1])


def median_round(rounds: Iterable[Sequence[float]]) -> tuple[float, float]:
    """Return the (value, reference) pair whose ratio is the median of all rounds.

    Taking each side's median separately could compare rounds in which the machine ran at different speeds. With an even
    number of rounds, the earlier of the two middle ones is used, which favours neither side.
    """
    pairs = [(value, reference) for value, reference in rounds]
    by_ratio = sorted(range(len(pairs)), key=lambda number: pairs[number][0] / pairs[number][1])
    return pairs[min(by_ratio[(len(pairs) - 1) // 2], by_ratio[len(pairs) // 2])]


class Rounds:
    """The timings for one side of a comparison, grouped by round."""

    def __init__(self) -> None:
        self._rounds: list[array[int]] = []

    def add(self, values: array[int]) -> None:
        """Add a round's timings."""
        self._rounds.append(values)

    def __len__(self) -> int:
        return len(self._rounds)

    def __iter__(self) -> Iterator[array[int]]:
        return iter(self._rounds)

    def percentiles(self, fraction: float) -> list[float]:
        """Return the given percentile for each round, or an empty list if any round has too few samples."""
        if not has_enough_samples(min(map(len, self._rounds)), fraction):
            return []
        return [percentile(sorted(values), fraction) for values in self._rounds]

    def paired_with(self, other: Rounds, fraction: float) -> list[tuple[float, float]]:
        """Pair up both sides' percentiles by round. The list is empty if any round has too few samples."""
        return list(zip(self.percentiles(fraction), other.percentiles(fraction), strict=False))

    def all(self) -> array[int]:
        """Return the timings of all rounds."""
        together = array("q")
        for values in self._rounds:
            together.extend(values)
        return together


def alternating_rounds[T](
    rounds: int, limit_s: float, ours: Callable[[], T], theirs: Callable[[], T]
) -> Iterator[tuple[T, T]]:
    """Yield (ours, theirs) for at least one and at most `rounds` rounds, alternating which side runs first."""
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
    """Return the total CPU time of these processes."""
    # Compute the clock id like clock_getcpuclockid(3), which Python lacks. /proc has a resolution of only 10 ms.
    return sum(time.clock_gettime(~process << 3 | 2) for process in processes)


def call_ns(call: Callable[[], object], count: int) -> float:
    """Return the mean nanoseconds per call. The loop is unrolled to reduce its overhead."""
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


def measure_clock_cost_ns() -> float:
    """Return the nanoseconds that reading the clock adds to a single call's timing."""
    clock = time.perf_counter_ns
    return median(ended - began for began, ended in [(clock(), clock()) for _ in range(1001)])


def time_each_call_ns(call: Callable[[], object], count: int) -> array[int]:
    """Time each call in nanoseconds. Each timing includes the cost of one clock read."""
    clock = time.perf_counter_ns
    timings = array("q")
    append = timings.append
    for _ in range(count):
        begin = clock()
        call()
        append(clock() - begin)
    return timings
