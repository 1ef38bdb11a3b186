"""Skips tests with missing prerequisites, and prints one summary line per skip reason.

This is also a pytest plugin; `conftest.py` registers it.
"""

import functools
import os
import shutil
import subprocess
from collections import Counter
from typing import NoReturn

import pytest

# Maps each program to its Debian/Ubuntu package.
PACKAGES = {
    "mount": "mount",
    "openssl": "openssl",
    "redis-benchmark": "redis-tools",
    "redis-cli": "redis-tools",
    "redis-server": "redis-server",
}
NODE_VERSION = 26


def is_strict() -> bool:
    """Whether missing programs and warnings fail tests, as they do in CI."""
    return os.environ.get("STRICT_TESTS") == "1"


def lacking(message: str) -> NoReturn:
    """Skip the test because a program is missing, or fail it if `STRICT_TESTS=1`."""
    if is_strict():
        pytest.fail(message)
    pytest.skip(message)


def installed(program: str) -> str:
    """The path of a program that the test needs."""
    remedy = f": apt install {PACKAGES[program]}" if program in PACKAGES else ""
    return shutil.which(program) or lacking(f"{program} is not installed{remedy}")


@functools.cache
def node() -> str:
    """The path of Node.js, which must have at least `NODE_VERSION`."""
    version = subprocess.check_output([path := installed("node"), "--version"], text=True).strip()
    if int(version.removeprefix("v").partition(".")[0]) < NODE_VERSION:
        lacking(f"node is {version}, but the tests need Node.js {NODE_VERSION} or later")
    return path


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Print each skip reason once, instead of once per test function."""
    skipped = terminalreporter.stats.get("skipped")
    if skipped and terminalreporter.hasopt("s") and config.getoption("fold_skipped"):
        terminalreporter.reportchars = terminalreporter.reportchars.replace("s", "")
        terminalreporter.section("skipped tests")
        for reason, count in Counter(report.longrepr[2].removeprefix("Skipped: ") for report in skipped).most_common():
            terminalreporter.line(f"SKIPPED [{count}] {reason}")
