"""`--disturb` injects periodic stalls to expose tests that only pass on an idle machine.

- `--disturb=freeze` stops the run's processes for 0.7 s after each second.
- `--disturb=disk` stalls `fdatasync` for 0.7 s in every two seconds.

Tests of timing behaviour opt out with `@pytest.mark.undisturbed("the reason")`.

This is a pytest plugin; `conftest.py` registers it.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from tests.harness.preloading import preload

HERE = Path(__file__).parent
MARK = "DISTURBED_RUN"  # no TENURE_ prefix, since tests unset those variables


def add_option(parser: pytest.Parser) -> None:
    parser.addoption(
        "--disturb",
        choices=("freeze", "disk"),
        action="append",
        default=[],
        help="stop all processes, or stall the disk, again and again",
    )


def pytest_configure(config: pytest.Config) -> None:
    """Runs before the workers start, so they inherit the environment."""
    chosen = config.getoption("--disturb")
    if not chosen or hasattr(config, "workerinput"):
        return
    if not config.getoption("numprocesses", None):
        raise pytest.UsageError("--disturb acts on the workers: add -n 1, or more")
    if "disk" in chosen:
        stall_the_disk(config)
    if "freeze" in chosen:
        start_freezer(config)


def stall_the_disk(config: pytest.Config) -> None:
    folder = tempfile.TemporaryDirectory(prefix="stalling-disk-")
    config.add_cleanup(folder.cleanup)
    Path(folder.name).chmod(0o755)  # PostgreSQL runs as another user
    os.environ.update(preload("stalling_disk", Path(folder.name)))


def start_freezer(config: pytest.Config) -> None:
    os.environ[MARK] = pid = str(os.getpid())
    command = [sys.executable, "-P", HERE / "freezer.py", pid, f"{MARK}={pid}"]
    # Use a new session so that Ctrl-C cannot kill the freezer while processes are stopped.
    freezer = subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True)
    config.add_cleanup(freezer.communicate)


def pytest_runtest_setup(item: pytest.Item) -> None:
    if mark := item.get_closest_marker("undisturbed"):
        (reason,) = mark.args
        if item.config.getoption("--disturb"):
            pytest.skip(f"not under a disturbance: {reason}")
