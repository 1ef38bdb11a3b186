"""Compares GET and SET on a full store and on one with no memory limit. `python -m tests.soak.cache.costs`

Reports the median CPU time ratio over interleaved rounds, counting the members but not redis-benchmark. Every SET adds
a key, so on the full store it also evicts one.
"""

import contextlib
import functools
import statistics
import subprocess
import time
import timeit
from dataclasses import replace
lazy from collections.abc import Callable

from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE

LIMIT = 16 << 20
KEYS = 20_000  # number of keys read
NEW = ("-t", "set", "-d", "200", "-r", "1000000000")
KNOWN = ("-d", "200", "-r", str(KEYS))


def benchmark(cluster: LocalCluster, requests: int, pipeline: int, *options: str) -> None:
    port = str(cluster.leader.engine.redis_address).rpartition(":")[2]
    command = ["redis-benchmark", "-q", "-p", port, "-c", "32", "-n", str(requests), "-P", str(pipeline), *options]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=300)


def python_gets(cluster: LocalCluster) -> None:
    keys = [b"key:%012d" % n for n in range(KEYS)]
    timeit.timeit("for key in keys: get(key)", globals={"keys": keys, "get": cluster.leader.get}, number=20)


def cost_s(work: Callable[[LocalCluster], None], cluster: LocalCluster) -> float:
    before = time.process_time()
    work(cluster)
    return time.process_time() - before


def ratios(rounds: int) -> dict[str, float]:
    works: dict[str, Callable[[LocalCluster], None]] = {
        "GET": lambda cluster: benchmark(cluster, 20_000, 1, "-t", "get", *KNOWN),
        "GET, 16 in a pipeline": lambda cluster: benchmark(cluster, 200_000, 16, "-t", "get", *KNOWN),
        "store.get": python_gets,
        "SET": lambda cluster: benchmark(cluster, 10_000, 1, *NEW),
        "SET, 16 in a pipeline": lambda cluster: benchmark(cluster, 30_000, 16, *NEW),
    }
    configs = (replace(STABLE, max_memory_bytes=LIMIT, eviction_policy="allkeys-lru"), STABLE)
    with contextlib.ExitStack() as stack:
        full, free = (stack.enter_context(LocalCluster(3, redis=True, config=config)) for config in configs)
        for cluster in (full, free):
            benchmark(cluster, 70_000, 16, *NEW)
            benchmark(cluster, 4 * KEYS, 16, "-t", "set", *KNOWN)
        found = {}
        for name, work in works.items():
            cost = functools.partial(cost_s, work)
            found[name] = statistics.median(cost(full) / cost(free) for _ in range(rounds))
        return found


if __name__ == "__main__":
    for name, ratio in ratios(rounds=9).items():
        print(f"{name}: {ratio:.2f}")
