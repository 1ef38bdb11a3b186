"""Extends pytest-benchmark with uncapped ratios, a confidence interval and a plot.

With `--benchmark-json FILE.json`, benchmarks that use the `plotted` fixture are drawn in FILE.png, and the marked
percentiles are stored in `extra_info`. Per-round timings take many megabytes, so they are saved only with
`--benchmark-save-data`.

No benchmark fails for being slow. A benchmark is skipped if its cluster stalls or loses its leader.
"""

import sys
from collections import Counter
from functools import partial
from pathlib import Path
from statistics import median

import pytest
import pytest_benchmark.table

from tenure._bench.plots import format_duration, marks, write_png
from tenure._bench.results import Shape, times
from tenure._bench.timing import measure_clock_cost_ns, time_each_call_ns
from tenure.errors import NotLeader, OutcomeUnknown, ProposalRefused

sys.path.insert(0, str(Path(__file__).parent))  # make sibling modules importable with any --import-mode

CAPTION = (
    "Further left is faster, ten times with each grid line. A curve is high where most calls lie; p50 is the median.\n"
    "A lease read checks the lease, and ReadIndex asks a majority. A get does one of them, and looks up a key.\n"
    "Each sample is a single call, and includes {clock} for reading the clock."
)
COLUMNS = ("median", "iqr", "rounds")  # the ten default columns are 250 characters wide
WHY_RATIOS_DIFFER = (
    "The table's ratios differ, because pytest-benchmark adds its own overhead to each call, and does not alternate."
)
MAX_SINGLE_CALLS = 100_000
SHAPES = pytest.StashKey[list[Shape]]()
SENTENCES = pytest.StashKey[list[str]]()
AFTER_A_STALL = (NotLeader, OutcomeUnknown, ProposalRefused, TimeoutError)


def ratio_text(baseline: float, value: float, width: int) -> str:
    """Format a ratio without pytest-benchmark's cap of 1,000."""
    return (f" ({times(abs(value / baseline))})" if width and baseline else "").ljust(width)


@pytest.hookimpl(tryfirst=True)  # before pytest-benchmark reads its options
def pytest_configure(config: pytest.Config) -> None:
    config.stash[SHAPES], config.stash[SENTENCES] = [], []
    pytest_benchmark.table.compute_baseline_scale = ratio_text
    if not any(str(argument).startswith("--benchmark-columns") for argument in config.invocation_params.args):
        config.option.benchmark_columns = list(COLUMNS)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    try:
        return (yield)
    except AFTER_A_STALL as error:
        # Skip rather than fail on a busy machine. Skipping could hide an election bug, so
        # tests/integration/bench/test_scripts.py requires that every case passes.
        pytest.skip(f"the cluster stalled or lost its leader; if the machine is busy, try again later: {error!r}")


pytest_runtest_setup = pytest_runtest_call  # also cover fixtures, which start the clusters


@pytest.hookimpl(trylast=True)  # print after the benchmark tables
def pytest_terminal_summary(terminalreporter, config: pytest.Config) -> None:
    for sentence in config.stash[SENTENCES]:
        terminalreporter.write_line(sentence)
    if not terminalreporter.hasopt("s"):  # otherwise pytest prints the reasons itself
        reasons = Counter(report.longrepr[2] for report in terminalreporter.stats.get("skipped", []))
        for reason, count in reasons.items():
            terminalreporter.write_line(f"SKIPPED [{count}] {reason.removeprefix('Skipped: ')}")


@pytest.fixture
def report_saving(benchmark, request):
    """Return a function that reports the ReadIndex to lease read ratio, with its confidence interval."""

    def report(rounds):
        import distributions

        ratio, low, high = distributions.ratio_with_interval(rounds)
        benchmark.extra_info |= {"ratio": ratio, "ratio_low": low, "ratio_high": high, "ratio_rounds": len(rounds)}
        request.config.stash[SENTENCES].append(
            f"ReadIndex takes {times(ratio)} times as long as a lease read ({distributions.CONFIDENCE:.0%} confidence "
            f"interval: {times(low)} to {times(high)}).\nThat is from {len(rounds)} alternating rounds, in which a "
            f"lease read took {format_duration(median(lease for lease, _ in rounds))}.\n{WHY_RATIOS_DIFFER}"
        )

    return report


@pytest.fixture
def plotted(benchmark, request):
    """Wrap `benchmark` to also time individual calls for the plot, since per-round means hide outliers."""

    def measure(label, function, *arguments):
        result = benchmark(function, *arguments)
        if benchmark.enabled:
            count = float(request.config.getoption("benchmark_max_time")) / benchmark.stats["median"]
            call = partial(function, *arguments) if arguments else function
            timings = time_each_call_ns(call, max(10, min(MAX_SINGLE_CALLS, round(count))))
            request.config.stash[SHAPES].append(Shape(label, list(timings)))
            benchmark.extra_info |= {f"{name}_ns": value for name, value in marks(timings)}
        return result

    return measure


def pytest_benchmark_update_json(config: pytest.Config, output_json: dict) -> None:
    if not config.getoption("benchmark_save_data"):
        for case in output_json["benchmarks"]:
            case["stats"].pop("data", None)
    if (shapes := config.stash[SHAPES]) and (file := config.getoption("benchmark_json")):
        import distributions

        picture = Path(file if isinstance(file, Path) else file.name).with_suffix(".png")
        write_png(
            shapes, picture, CAPTION.format(clock=format_duration(measure_clock_cost_ns())), distributions.density
        )
        config.pluginmanager.get_plugin("terminalreporter").write_line(f"\nDrew the distributions in: {picture}")
