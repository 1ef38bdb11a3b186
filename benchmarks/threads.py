"""Compares `get` throughput with two threads and with one. The target speedup on free-threaded Python is 1.8.

The threads share one global store, as in a service, and are pinned to separate cores. The first row shares no data,
so it shows the best possible speedup. With the GIL, every ratio is about 1. To reduce noise from other processes,
the best of many short, interleaved rounds is used.
"""

import contextlib
import os
import subprocess
import sys
import tempfile
import threading
import time
import timeit
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import options

import tenure

HOLDER = "import sys, tenure; store = tenure.open(sys.argv[1], shared=True); print(flush=True); sys.stdin.read()"
VALUE = b"v" * 64
GET = "for key in keys: store.get(key)"
# Each thread creates its own keys, as a request handler would.
OWN_KEYS = "keys = [f'user:{number}' for number in range(1000)]"


@dataclass(frozen=True)
class Flags:
    beta: bool = False


def rate(statement: str, names: dict[str, object], threads: int, passes: int) -> float:
    """Return the combined passes per second of all threads."""
    cores, barrier = sorted(os.sched_getaffinity(0)), threading.Barrier(threads)

    def run(number: int) -> tuple[float, float]:
        os.sched_setaffinity(0, {cores[number % len(cores)]})
        timer = timeit.Timer(statement, OWN_KEYS, globals=names)
        timer.timeit(1)
        barrier.wait()
        began = time.perf_counter()
        timer.timeit(passes)
        return began, time.perf_counter()

    with ThreadPoolExecutor(threads) as pool:
        starts, ends = zip(*pool.map(run, range(threads)), strict=True)
    return threads * passes / (max(ends) - min(starts))


def main() -> None:
    rounds, passes = (1, 2) if options.is_quick(__doc__) else (101, 30)
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        command = [sys.executable, "-c", HOLDER, f"{folder}/shared"]
        stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)).stdout.readline()
        leader = stack.enter_context(tenure.open(f"{folder}/own"))
        worker = stack.enter_context(tenure.open(f"{folder}/shared", shared=True))
        for store in (leader, worker):
            store.set_many({f"user:{number}": VALUE for number in range(1000)})
        cases = {
            "nothing shared": ("for key in keys: key.encode().upper()", {}),
            "the leader": (GET, {"store": leader}),
            "a worker of the leader's machine": (GET, {"store": worker}),
            "a field of settings": ("for key in keys: flags.beta", {"flags": worker.settings("flags/", Flags)}),
        }
        print(f"{'':34} one thread   two threads / one")
        for name, case in cases.items():
            turns = [(rate(*case, 1, passes), rate(*case, 2, passes)) for _ in range(rounds)]
            one, two = map(max, zip(*turns, strict=True))
            print(f"{name:34} {1e6 / one:7.0f} ns {two / one:8.2f}", flush=True)


if __name__ == "__main__":
    main()
