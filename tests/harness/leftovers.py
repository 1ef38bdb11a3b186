"""Closes leaked stores and kills leaked processes after each test file.

A leaked process slows later tests, may hold their ports, and blocks exit, so it fails the file's last test.
Session-wide servers are exempt. A shared store left open would restart its keeper process and fail every later file.

This is a pytest plugin; `conftest.py` registers it.
"""

import contextlib
import os
import signal
import time
import weakref
from pathlib import Path
from typing import Any
lazy from collections.abc import Callable, Iterator

import pytest

SHARED = ("redis-server", "multiprocessing.resource_tracker", "tenure-tests-shared")
LASTING = ("tenure.django", "tenure._memory", "tenure._sandbox", "tenure.testing")  # these own no process or port
GRACE_S = 5.0  # time for a process to exit by itself

opened: list[Callable[[], Any]] = []  # each returns a store, or None once garbage-collected


@pytest.fixture(scope="session", autouse=True)
def _note_opened_stores() -> Iterator[None]:
    from tenure.store import Store  # import after the stale-module check

    own = Store._take_ownership

    def own_and_note(store, backend):
        own(store, backend)
        if type(store).__module__.startswith("tenure._shared"):  # if collected, it would leak its member
            opened.append(lambda: store)
        elif not type(store).__module__.startswith(LASTING):
            opened.append(weakref.ref(store))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Store, "_take_ownership", own_and_note)
        yield


def close_stores() -> None:
    while opened:
        with contextlib.suppress(Exception):  # a test may have broken it on purpose
            if (store := opened.pop()()) is not None and not store._backend.is_closed():
                store.close(graceful=False, timeout=GRACE_S)


def children() -> dict[int, str]:
    """Map running child pids to their command lines, which are empty during `exec`."""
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
        close_stores()
        end = time.monotonic() + GRACE_S
        while (left := children()) and time.monotonic() < end:
            time.sleep(0.01)
        for pid in left:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        if left:
            pytest.fail(f"{item.path.name} left processes running: {left}", pytrace=False)
    return result
