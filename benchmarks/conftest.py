"""With `--benchmark-json FILE.json`, also draws the distributions of the cases marked `plotted` into FILE.png."""

from __future__ import annotations

from pathlib import Path

import pytest

from tenure._bench.picture import write_png
from tenure._bench.results import Shape

CAPTION = (
    "Further left is faster, ten times with each grid line. A curve is high where most calls lie; p50 is the median.\n"
    "A lease read checks the lease, and ReadIndex asks a majority. A get asks, or checks a lease or a grant.\n"
    "A sample is one round of pytest-benchmark: below a microsecond, the mean of many calls."
)


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "plotted(label): its distribution is drawn beside the JSON file")


@pytest.fixture(autouse=True)
def note_label(request: pytest.FixtureRequest) -> None:
    if mark := request.node.get_closest_marker("plotted"):
        request.getfixturevalue("benchmark").extra_info["label"] = mark.args[0]


def pytest_benchmark_update_json(config: pytest.Config, benchmarks: list) -> None:
    shapes = [
        Shape(one.extra_info["label"], [round(seconds * 1e9) for seconds in one.stats.data])
        for one in benchmarks
        if "label" in one.extra_info and one.stats.data
    ]
    if shapes and (file := config.getoption("benchmark_json")):
        picture = Path(file if isinstance(file, Path) else file.name).with_suffix(".png")
        write_png(shapes, picture, CAPTION)
        config.pluginmanager.get_plugin("terminalreporter").write_line(f"\nDrew the distributions in: {picture}")
