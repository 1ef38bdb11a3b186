"""What a rate limit and a flag add to a request, on a follower and through `tenure.connect`. The goal is 5 us.

Each figure is the mean over a second of requests, so it includes the time that the limiter's thread takes from them.
The last case is the worst: each request has a new key, so no two requests share a counter.
"""

import asyncio
import itertools
import time
from dataclasses import dataclass

import tenure
from tenure.testing import Cluster

GOAL_US = 5.0
LIMIT = 10**9


@dataclass(frozen=True)
class Flags:
    beta: bool = False


async def mean_us(request, keys):
    count, began = 0, time.perf_counter()
    while (elapsed := time.perf_counter() - began) < 1:
        for key in itertools.islice(keys, 1000):
            await request(key)
        count += 1000
    return elapsed / count * 1e6


async def measure(name, store):
    flags = await store.aio.settings("flags/", Flags)

    async def bare(key):
        return True

    async def blocking(key):
        return store.limit(key, LIMIT, per=60) and flags.beta

    async def awaiting(key):
        return await store.aio.limit(key, LIMIT, per=60) and flags.beta

    thousand = itertools.cycle([f"user:{number}" for number in range(1000)])
    for case, request, keys in [
        ("one key", blocking, itertools.repeat("all")),
        ("1,000 keys", blocking, thousand),
        ("1,000 keys, asyncio", awaiting, thousand),
        ("always a new key", blocking, map(str, itertools.count())),
    ]:
        without = await mean_us(bare, keys)
        added = await mean_us(request, keys) - without
        print(f"{name:9} {case:20} +{added:5.2f} us  {'within' if added <= GOAL_US else 'above'} the goal")


def main():
    with Cluster(3, redis=True) as cluster, cluster.followers[0] as store:
        asyncio.run(measure("follower", store))
    with Cluster(3, redis=True) as cluster, tenure.connect(cluster.leader.engine.redis_address) as store:
        asyncio.run(measure("connect", store))


if __name__ == "__main__":
    main()
