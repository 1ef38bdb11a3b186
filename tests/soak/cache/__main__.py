"""Tests Django's cache and sessions with a working set twice the memory limit. `python -m tests.soak.cache`

A three-process cluster and a redis-server have the same memory limit and eviction policy. Both get the same
Zipf-distributed requests for pages and sessions, which are stored on a miss. The cluster's clients connect to a
follower. The cluster also stores flags and a lock. The exit status is 1 unless

    no write is refused, no flag and no lock is lost, the members are equal, their memory is flat,
    and the hit rate is at most 3 points below that of redis-server.
"""

import argparse
import contextlib
import itertools
import random
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
lazy from collections.abc import Iterator

import redis
from tests.harness.served_cluster import ServedCluster
from tests.harness.timing import STABLE
from tests.integration.migration.servers import redis_server

import tenure

from .site import Site, configure

ENTRY_BYTES = 3800  # size of a page or session; about 4 KiB per entry on both servers
FLAGS = {f"flag:{n}": b"on" for n in range(100)}
POINTS = 3.0
GROWTH = 1.1  # allowed ratio of peak RSS in the second half of the run to the first
SETTLED_MINUTES = 5  # shorter runs do not complete a snapshot cycle


def zipf(entries: int, seed: int) -> Iterator[int]:
    rng = random.Random(seed)
    order = rng.sample(range(entries), entries)
    weights = list(itertools.accumulate(1 / rank**0.9 for rank in range(1, entries + 1)))
    while True:
        yield from rng.choices(order, cum_weights=weights, k=1000)


def run(sites: list[Site], members: list[redis.Redis], entries: int, options: argparse.Namespace) -> list[list[int]]:
    """Run the workload, sampling the members' highest RSS and store size about once a second."""
    for entry in random.Random(options.seed).sample(range(entries), entries):
        for site in sites:
            site.store(entry)
    memory, began = [], time.monotonic()
    for count, entry in enumerate(
        itertools.islice(zipf(entries, options.seed), int(options.minutes * 60 * options.rate))
    ):
        for site in sites:
            site.visit(entry)
        if count % options.rate == 0:
            infos = [member.info("memory") for member in members]
            memory.append([max(info[name] for info in infos) for name in ("used_memory_rss", "used_memory")])
            time.sleep(max(0.0, began + count / options.rate - time.monotonic()))
    print(f"{sites[0].visits} requests in {time.monotonic() - began:.0f} s")
    return memory


def check_memory(memory: list[list[int]], options: argparse.Namespace) -> Iterator[str]:
    size = len(memory) // 4
    peaks = [max(resident for resident, _ in memory[n * size : (n + 1) * size]) >> 20 for n in range(4)]
    usual = sorted(used for _, used in memory)[len(memory) // 2]
    print(f"peak resident MiB by quarter: {peaks}; the store's median: {usual / (options.mib << 20):.3f} of its limit")
    if usual > 1.01 * (options.mib << 20):
        yield "the store is above its limit"
    if options.minutes >= SETTLED_MINUTES and max(peaks[2:]) > GROWTH * max(peaks[:2]):
        yield "memory grows"


def failures(directory: Path, options: argparse.Namespace) -> Iterator[str]:
    limit, entries = options.mib << 20, 2 * (options.mib << 20) // 4096
    config = replace(STABLE, max_memory_bytes=limit, eviction_policy=options.policy)
    with contextlib.ExitStack() as stack:
        theirs = stack.enter_context(redis_server("redis-server", directory / "redis"))
        # Redis counts its baseline memory against the limit.
        empty = theirs("INFO memory")["used_memory"]
        theirs(f"CONFIG SET maxmemory-policy {options.policy} maxmemory {limit + empty}")
        cluster = stack.enter_context(ServedCluster(directory, config=config))
        addresses = [cluster.address(id, "redis") for id in cluster.members]
        members = [stack.enter_context(redis.Redis.from_url(f"redis://{one}")) for one in addresses]
        members[0].config_set("evictable-databases", "1")
        follower = cluster.address(cluster.follower_ids()[0], "redis")
        store = stack.enter_context(tenure.connect(addresses))
        store.set_many(FLAGS)
        configure({"tenure": follower, "redis-server": f"127.0.0.1:{theirs.port}"})
        sites = [Site(name, ENTRY_BYTES) for name in ("tenure", "redis-server")]
        with store.lock("migration", ttl=60):  # raises on exit if the lock was lost
            memory = run(sites, members, entries, options)
        for site in sites:
            print(
                f"{site.name}: {site.hit_percent:.2f} % hits, {site.held()} of {entries} kept, {site.refused} refused"
            )
        yield from check_memory(memory, options)
        if sites[0].refused:
            yield "writes were refused"
        if sites[0].hit_percent < sites[1].hit_percent - POINTS:
            yield "the hit rate is too low"
        if store.get_many(list(FLAGS)) != list(FLAGS.values()):
            yield "flags were lost"
        cluster.converge()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak.cache", description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--rate", type=int, default=300, help="requests a second, for each of the two servers")
    parser.add_argument("--mib", type=int, default=16, help="the memory limit")
    parser.add_argument("--policy", default="allkeys-lru")
    parser.add_argument("--seed", type=int, default=1)
    with tempfile.TemporaryDirectory(prefix="tenure-") as directory:
        found = list(failures(Path(directory), parser.parse_args()))
    print("; ".join(found) or "passed")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
