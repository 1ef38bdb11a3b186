"""Compares cache hits in `store.cached` and in `cachetools.cached` with a `TTLCache` and a lock.

Rounds are interleaved and medians are compared. When `get` reads from local memory, a hit should take at most twice
as long as with `cachetools`.
"""

import contextlib
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import cachetools
import options
from fence import interleaved

import tenure
from tenure.testing import Cluster

HOLDER = "import sys, tenure; store = tenure.open(sys.argv[1], shared=True); print(flush=True); sys.stdin.read()"


def prices(country: str) -> dict[str, int]:
    return {"tea": 3, "coffee": 4}


def open_stores(stack: contextlib.ExitStack, folder: Path) -> dict[str, tenure.Store]:
    command = [sys.executable, "-c", HOLDER, folder]
    stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)).stdout.readline()
    cluster = stack.enter_context(Cluster(3, config=tenure.Config(reads="everywhere")))
    return {
        "the leader": cluster.leader,
        "a worker of the leader's machine": stack.enter_context(tenure.open(folder, shared=True)),
        'a follower with reads="everywhere"': cluster.followers[0],
    }


def timer(function, count: int):
    function("de")

    def hit_ns() -> float:
        began = time.perf_counter_ns()
        for _ in range(count):
            function("de")
        return (time.perf_counter_ns() - began) / count

    return hit_ns


def main() -> None:
    rounds, count = (3, 10) if options.is_quick(__doc__) else (201, 200)
    with contextlib.ExitStack() as stack:
        stores = open_stores(stack, Path(stack.enter_context(tempfile.TemporaryDirectory())) / "shared")
        functions = {"cachetools": cachetools.cached(cachetools.TTLCache(1000, 3600), lock=threading.Lock())(prices)}
        functions |= {name: store.cached(ttl=3600, timeout=None)(prices) for name, store in stores.items()}
        found = interleaved({name: timer(function, count) for name, function in functions.items()}, rounds)
    for name, took_ns in found.items():
        print(f"{name:36} {took_ns:8.0f} ns {took_ns / found['cachetools']:6.2f}")


if __name__ == "__main__":
    main()
