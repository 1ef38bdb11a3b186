"""NumPy statistics for the microbenchmarks. Kept out of `tenure bench`, which must run without NumPy."""

from collections.abc import Sequence

import numpy as np

from tenure._bench.plots import STEPS_PER_DECADE

RESAMPLES = 10_000
CONFIDENCE = 0.95


def density(nanoseconds: Sequence[int], low: int, high: int) -> list[tuple[float, float]]:
    """Return a histogram's outline as (log10 of latency, height) points, with its peak at 1."""
    powers = np.log10(np.maximum(nanoseconds, 1)).clip(low, high)
    counts, edges = np.histogram(powers, bins=(high - low) * STEPS_PER_DECADE, range=(low, high))
    return list(zip(edges.repeat(2)[1:-1].tolist(), (counts / counts.max()).repeat(2).tolist(), strict=True))


def ratio_with_interval(rounds: Sequence[tuple[float, float]]) -> tuple[float, float, float]:
    """Return the median of the per-round ratios (second / first) and the bounds of its confidence interval.

    The bootstrap resamples whole rounds. Consecutive calls are correlated, so resampling individual calls would give
    an interval that is far too narrow.
    """
    first, second = np.transpose(rounds)
    ratios = second / first
    medians = np.median(np.random.default_rng(0).choice(ratios, (RESAMPLES, len(ratios))), axis=1)
    low, high = np.quantile(medians, [(1 - CONFIDENCE) / 2, (1 + CONFIDENCE) / 2])
    return float(np.median(ratios)), float(low), float(high)
