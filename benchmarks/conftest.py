"""What the microbenchmarks add to pytest-benchmark: ratios of any size, and a plot of single calls.

With `--benchmark-json FILE.json`, the cases that use the fixture `plotted` are drawn into FILE.png. The marks of the
plot are in each case's `extra_info`. The README's first figures are those of `get, leader` and `ReadIndex`.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest
import pytest_benchmark.table

from tenure._bench.picture import marks, spoken, write_png
from tenure._bench.results import Shape, times
from tenure._bench.timing import clock_cost_ns, each_call_ns

CAPTION = (
    "Further left is faster, ten times with each grid line. A curve is high where most calls lie; p50 is the median.\n"
    "A lease read checks the lease, and ReadIndex asks a majority. A get asks, or checks a lease or a grant.\n"
    "Each sample is a single call, and includes {clock} for reading the clock."
)
MAX_SINGLE_CALLS = 100_000
SHAPES = pytest.StashKey[list[Shape]]()


def ratio_text(baseline: float, value: float, width: int) -> str:
    """Replaces pytest-benchmark's own, which stops counting at 1,000."""
    return (f" ({times(abs(value / baseline))})" if width and baseline else "").ljust(width)


def pytest_configure(config: pytest.Config) -> None:
    config.stash[SHAPES] = []
    pytest_benchmark.table.compute_baseline_scale = ratio_text


@pytest.fixture
def plotted(benchmark, request):
    """Like `benchmark`, with a label first. It then times single calls, since a round's mean would hide slow ones."""

    def measure(label, function, *arguments):
        result = benchmark(function, *arguments)
        if benchmark.enabled:
            count = float(request.config.getoption("benchmark_max_time")) / benchmark.stats["median"]
            call = partial(function, *arguments) if arguments else function
            timings = each_call_ns(call, max(10, min(MAX_SINGLE_CALLS, round(count))))
            request.config.stash[SHAPES].append(Shape(label, list(timings)))
            benchmark.extra_info |= {f"{name}_ns": value for name, value in marks(timings)}
        return result

    return measure


def pytest_benchmark_update_json(config: pytest.Config) -> None:
    if (shapes := config.stash[SHAPES]) and (file := config.getoption("benchmark_json")):
        picture = Path(file if isinstance(file, Path) else file.name).with_suffix(".png")
        write_png(shapes, picture, CAPTION.format(clock=spoken(clock_cost_ns())))
        config.pluginmanager.get_plugin("terminalreporter").write_line(f"\nDrew the distributions in: {picture}")
