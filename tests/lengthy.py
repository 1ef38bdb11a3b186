"""Which tests `make test` leaves to `make long`, so that it ends within ten minutes on two cores.

These tests are long:

- those marked `long`; with `long(keep=N)`, all but N of their sets of parameters;
- those that need a quiet machine (`alone`, `figures`), since all workers wait for them;
- those that need a wheel, which is compiled first.

A run of everything leaves them out; a run of named files or folders includes them. `--long 1` runs only these, and
`--long 4` every fourth of them, always the same ones.

A plugin of pytest; `conftest.py` registers it.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

import pytest

from turns import is_alone, needs_the_wheel

if TYPE_CHECKING:
    from collections.abc import Iterator

    from xdist.workermanage import WorkerController

EVERYTHING = "tests_of_everything"  # a worker cannot tell, since it is always given names


def add_option(parser: pytest.Parser) -> None:
    parser.addoption("--long", type=int, metavar="N", help="run every N-th of the long tests, and nothing else")


def is_of_everything(config: pytest.Config) -> bool:
    if hasattr(config, "workerinput"):
        return bool(config.workerinput[EVERYTHING])
    return config.args_source is not pytest.Config.ArgsSource.ARGS


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: WorkerController) -> None:
    node.workerinput[EVERYTHING] = is_of_everything(node.config)


def spread(count: int, total: int) -> set[int]:
    """`count` of `total` positions, evenly from the first to the last, so that every parameter varies among them."""
    return {step * (total - 1) // max(count - 1, 1) for step in range(count)}


def long_ones(items: list[pytest.Item]) -> Iterator[pytest.Item]:
    by_function = defaultdict(list)
    for item in items:
        by_function[item.nodeid.partition("[")[0]].append(item)
    for cases in by_function.values():
        for position, item in enumerate(cases):
            kept = (spread(mark.kwargs.get("keep", 0), len(cases)) for mark in item.iter_markers("long"))
            if any(position not in positions for positions in kept) or is_alone(item) or needs_the_wheel(item):
                yield item


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    share = config.getoption("--long")
    if share is None and not is_of_everything(config):
        return
    long = sorted(long_ones(items), key=lambda item: not needs_the_wheel(item))  # so that a share has some of each
    wanted = set(long[::share]) if share is not None else set(items) - set(long)
    config.hook.pytest_deselected(items=[item for item in items if item not in wanted])
    items[:] = [item for item in items if item in wanted]
