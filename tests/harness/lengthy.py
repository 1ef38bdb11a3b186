"""Which tests `make test` leaves to `make long`, so that it ends within ten minutes on two cores.

These tests are long:

- those marked `long`; with `long(keep=N)`, all but N of their sets of parameters;
- those that need a quiet machine (`alone`, `figures`), since all workers wait for them;
- those that need a wheel, which is compiled first.

A run of everything leaves them out. A run of named files or folders includes them, unless it has `--short`.

`--long 1` runs only the long tests. `--long 6` deals them into six shares and runs one. The hash of the tree chooses
which, so that a run can be repeated, and yet every test has its turn as the tree changes. TENURE_SHARE=1 to 6 chooses
instead. Tests marked `every_share` belong to all shares, and those marked `no_share` to none.

A plugin of pytest; `conftest.py` registers it.
"""

from __future__ import annotations

import os
from collections import defaultdict
from typing import TYPE_CHECKING

import pytest
from tests.harness.tree import committed_tree
from tests.harness.turns import is_alone, needs_the_wheel

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from xdist.workermanage import WorkerController

EVERYTHING = "tests_of_everything"  # a worker cannot tell, since it is always given names
CHOSEN = "share_of_long_tests"
SHARE = pytest.StashKey[tuple[int, str]]()  # its number, from 1, and what chose it


def add_option(parser: pytest.Parser) -> None:
    parser.addoption("--long", type=int, metavar="N", help="run one of N shares of the long tests, and nothing else")
    parser.addoption("--short", action="store_true", help="leave out the long tests of named files and folders too")


def choose_share(shares: int, root: Path) -> tuple[int, str]:
    if shares < 1:
        raise pytest.UsageError("--long takes the number of shares, which is at least 1")
    if shares == 1:
        return 1, "all of them"
    if wanted := os.environ.get("TENURE_SHARE"):
        if not wanted.isdecimal() or not 1 <= int(wanted) <= shares:
            raise pytest.UsageError(f"TENURE_SHARE={wanted}: with --long {shares} it is a number from 1 to {shares}")
        return int(wanted), "chosen by TENURE_SHARE"
    tree = committed_tree(root)
    share = int(tree, 16) % shares + 1
    return share, f"chosen by the tree {tree[:12]}; TENURE_SHARE={share} runs it again"


def pytest_configure(config: pytest.Config) -> None:
    if (shares := config.getoption("--long")) is not None:
        is_worker = hasattr(config, "workerinput")
        config.stash[SHARE] = config.workerinput[CHOSEN] if is_worker else choose_share(shares, config.rootpath)


def pytest_report_header(config: pytest.Config) -> str | None:
    if SHARE not in config.stash:
        return None
    share, reason = config.stash[SHARE]
    return f"long tests: share {share} of {config.getoption('--long')}, {reason}"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Name the share again, since the reader of a failure may have only the end of the log."""
    if line := pytest_report_header(config):
        terminalreporter.write_line(line)


def is_of_everything(config: pytest.Config) -> bool:
    if hasattr(config, "workerinput"):
        return bool(config.workerinput[EVERYTHING])
    return config.args_source is not pytest.Config.ArgsSource.ARGS


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: WorkerController) -> None:
    node.workerinput[EVERYTHING] = is_of_everything(node.config)
    node.workerinput[CHOSEN] = node.config.stash.get(SHARE, None)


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


def dealt(long: list[pytest.Item], share: int, shares: int) -> set[pytest.Item]:
    """Deal the tests like cards, so that each share has some of every file and the shares take equally long."""
    always = {item for item in long if item.get_closest_marker("every_share")}
    others = sorted((item for item in long if item not in always), key=lambda item: not needs_the_wheel(item))
    others = [item for item in others if shares == 1 or not item.get_closest_marker("no_share")]
    return always | set(others[share - 1 :: shares])


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (shares := config.getoption("--long")) is not None:
        wanted = dealt(list(long_ones(items)), config.stash[SHARE][0], shares)
    elif is_of_everything(config) or config.getoption("--short"):
        wanted = set(items) - set(long_ones(items))
    else:
        return
    config.hook.pytest_deselected(items=[item for item in items if item not in wanted])
    items[:] = [item for item in items if item in wanted]
