"""Fails the last test of a file that leaves a process running, and ends that process.

A leftover process slows later tests, may hold a port that they need, and keeps the run from ending. Servers that the
whole run shares may stay.

This is a pytest plugin; `conftest.py` registers it.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterator

SHARED = ("redis-server", "multiprocessing.resource_tracker", "tenure-tests-shared")
GRACE_S = 5.0  # time for a process to exit by itself


def children() -> dict[int, str]:
    """The command lines of this process's running children. That of a child in the middle of `exec` is empty."""
    found = {}
    for listing in Path("/proc/self/task").glob("*/children"):
        with contextlib.suppress(OSError):
            for pid in listing.read_text().split():
                with contextlib.suppress(OSError):
                    command = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
                    state = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0]
                    if state not in (b"Z", b"X") and not any(name in command for name in SHARED):
                        found[int(pid)] = command[:300]
    return found


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    result = yield
    if nextitem is None or nextitem.path != item.path:
        end = time.monotonic() + GRACE_S
        while (left := children()) and time.monotonic() < end:
            time.sleep(0.01)
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        if left:
            pytest.fail(f"{item.path.name} left processes running: {left}", pytrace=False)
    return result
