"""Polling helpers, with a generous timeout that is only meant to catch hangs."""

import asyncio
import contextlib
import gc
import os
import time
import weakref
from typing import Protocol
lazy from collections.abc import Callable, Iterator

SLOWDOWN = 5 if "TENURE_SANITIZED" in os.environ else 1  # timeout multiplier for sanitizer builds
HANG_S = 60.0 if SLOWDOWN == 1 else 200.0  # also the timeout for calls that are expected to succeed
FIRST_STEP_S = 0.001
LAST_STEP_S = 0.02


class Described(Protocol):
    def describe(self) -> str:
        """The status and the last lines of the logs."""


# Running clusters and processes, described in timeout messages.
running: weakref.WeakSet[Described] = weakref.WeakSet()


def wait_until[T](
    condition: Callable[[], T | None],
    what: str = "",
    *,
    ignoring: type[Exception] | tuple[type[Exception], ...] = (),
    timeout_s: float = HANG_S,
) -> T:
    """Call `condition` until its result is true, and return that result.

    Args:
        condition: called at least once.
        what: a description for the timeout message.
        ignoring: exceptions to treat as a false result.
        timeout_s: override only if `HANG_S` may be too short.
    """
    __tracebackhide__ = True
    last_error = None
    for pause_s in pauses(timeout_s):
        try:
            if found := condition():
                return found
        except ignoring as error:
            last_error = repr(error)
            if hasattr(error, "close"):  # urllib's HTTPError is also the open response, and warns if it is dropped
                error.close()
        time.sleep(pause_s)
    raise given_up(what, timeout_s, last_error)


async def wait_until_async[T](condition: Callable[[], T | None], what: str = "") -> T:
    """Async version of `wait_until`."""
    __tracebackhide__ = True
    for pause_s in pauses(HANG_S):
        if found := condition():
            return found
        await asyncio.sleep(pause_s)
    raise given_up(what, HANG_S, None)


def collect_garbage() -> None:
    """Run a full collection. `gc.collect` alone does nothing while another thread is inside a collection."""

    def collect() -> int:
        cycle: list[object] = []  # ensures that a real collection returns a nonzero count
        cycle.append(cycle)
        del cycle
        return gc.collect()

    wait_until(collect, "another thread ends its collection")


def pauses(timeout_s: float) -> Iterator[float]:
    """Yield increasing delays until the timeout, then one more, so that a stalled process gets a final check."""
    end = time.monotonic() + timeout_s
    pause_s = FIRST_STEP_S
    while time.monotonic() < end:
        yield pause_s
        pause_s = min(1.3 * pause_s, LAST_STEP_S)
    yield 0.0


def given_up(what: str, timeout_s: float, last_error: str | None) -> AssertionError:
    lines = [f"waited {timeout_s:g} s in vain: {what or 'the condition stayed false'}"]
    if last_error is not None:
        lines.append(f"the last error was {last_error}")
    for one in list(running):
        with contextlib.suppress(Exception):  # an error here must not mask the timeout
            lines.append(one.describe())
    return AssertionError("\n".join(lines))
