"""Load generators. Calls are timed individually, so each timing includes the cost of one clock read."""

import threading
import time
from array import array
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from typing import NamedTuple
lazy from collections.abc import Callable, Sequence

MAX_CALLS = 3000  # per round, for a load without a fixed rate
START_TIMEOUT_S = 20.0


class Load(NamedTuple):
    """A pattern of calls.

    Attributes:
        name: the label in tables.
        callers: the number of threads, each with its own connection.
        rate: the total calls per second, or None if one caller makes calls back to back.
        has_writers: whether other clients write concurrently.
    """

    name: str
    callers: int = 1
    rate: int | None = None
    has_writers: bool = False


def nothing() -> None:
    """Do nothing. Timing this shows the overhead of the clock and the load generator."""


def time_load(calls: Sequence[Callable[[], object]], load: Load, seconds: float) -> array[int]:
    """Run the load, and return the latencies in nanoseconds. `calls` must have one function per caller."""
    if load.rate is None:
        return time_sequentially(calls[0], seconds)
    return time_at_fixed_rate(calls, load.rate, seconds)


def time_sequentially(call: Callable[[], object], seconds: float) -> array[int]:
    clock, timings = time.perf_counter_ns, array("q")
    end = clock() + seconds * 1e9
    for _ in range(MAX_CALLS):
        began = clock()
        call()
        ended = clock()
        timings.append(ended - began)
        if ended > end:
            break
    return timings


def time_at_fixed_rate(calls: Sequence[Callable[[], object]], rate: int, seconds: float) -> array[int]:
    """Measure each call from its scheduled start, so that a stall also counts against the calls queued behind it."""
    clock, gap_ns = time.perf_counter_ns, 10**9 // rate
    start: list[int] = []
    # The first call is due once the barrier has woken all threads.
    all_exist = threading.Barrier(len(calls), lambda: start.append(clock() + 10_000_000), START_TIMEOUT_S)

    def caller(number: int) -> list[int]:
        call, timings = calls[number], []
        all_exist.wait()
        for due in range(start[0] + number * gap_ns, start[0] + round(seconds * 1e9), len(calls) * gap_ns):
            if (early_ns := due - clock()) > 0:
                time.sleep(early_ns / 1e9)
            call()
            timings.append(clock() - due)
        time.sleep(max(0.0, (start[0] - clock()) / 1e9 + seconds))  # exiting early would delay other threads' calls
        return timings

    with ThreadPoolExecutor(len(calls)) as threads:
        return array("q", chain.from_iterable(threads.map(caller, range(len(calls)))))
