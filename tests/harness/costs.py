"""Reports where the tests spend processor time. `--costs` turns it on. A test never fails for its cost.

A test's cost includes its child processes, but not daemons that have left them. A fixture that several tests share
counts for the folder, and not for the test that happens to set it up.

This is a pytest plugin; `conftest.py` registers it.
"""

import contextlib
import os
import resource
from collections import Counter
from pathlib import Path, PurePosixPath
lazy from collections.abc import Iterator

import pytest
from tests.harness.tiers import MAX_COST_S, may_be_slow

TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def descendants_s(pid: int) -> float:
    """Return the processor time of the running descendants of a process, and of the children that they have reaped."""
    total = 0.0
    with contextlib.suppress(OSError):  # a process or thread may end at any moment
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                for child in (thread / "children").read_bytes().split():
                    with contextlib.suppress(OSError):
                        # The fields after the name begin with the state. These four are the times.
                        ticks = Path(f"/proc/{int(child)}/stat").read_bytes().rpartition(b")")[2].split()[11:15]
                        total += sum(map(int, ticks)) / TICKS_PER_S + descendants_s(int(child))
    return total


def used_s() -> float:
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages) + descendants_s(os.getpid())


def folder_of(nodeid: str) -> str:
    return "/".join(PurePosixPath(nodeid.partition("::")[0]).parent.parts[:3])


class Costs:
    """Measures each test in the process that runs it. The figures travel to xdist's controller in the test's report."""

    def __init__(self) -> None:
        self._measured_s = self._shared_s = 0.0
        self._by_folder: Counter[str] = Counter()
        self._unmarked: Counter[str] = Counter()

    def pytest_collection_finish(self) -> None:
        self._measured_s = used_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef) -> Iterator[None]:
        if fixturedef.scope == "function":
            return (yield)
        began_s, shared_s = used_s(), self._shared_s  # a fixture may set up others
        try:
            return (yield)
        finally:
            self._shared_s = shared_s + used_s() - began_s

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo) -> Iterator[None]:
        report = yield
        if call.when == "teardown":
            before_s, self._measured_s = self._measured_s, used_s()
            report.cost_s = max(self._measured_s - before_s, 0)
            report.unmarked_cost_s = 0 if may_be_slow(item) else report.cost_s - self._shared_s
            self._shared_s = 0.0
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if hasattr(report, "cost_s"):
            self._by_folder[folder_of(report.nodeid)] += report.cost_s
            if report.unmarked_cost_s > MAX_COST_S:
                self._unmarked[report.nodeid] = report.unmarked_cost_s

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for title, costs in (
            (f"processor time by folder, {self._by_folder.total() / 60:.1f} minutes in all", self._by_folder),
            (f"tests above {MAX_COST_S} s of processor time without the mark `long`", self._unmarked),
        ):
            if costs:
                terminalreporter.section(title)
                for name, seconds in costs.most_common():
                    terminalreporter.line(f"{seconds:7.1f} s  {name}")


def add_option(parser: pytest.Parser) -> None:
    parser.addoption("--costs", action="store_true", help="print each folder's processor time, and the slow tests")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--costs"):
        config.pluginmanager.register(Costs())
