"""Measures how well snapshots limit log growth, and how they affect write latency.

The first part writes to three members and reports the peak number of in-memory entries, log segments and snapshot
files. The second compares sequential write latency on a large single-member store with continuous snapshots and
with none.
"""

import asyncio
import statistics
import tempfile
import time
from pathlib import Path

import options

from tenure._redis.codec import encode
from tenure._store.machine import KeyValueMachine
from tenure.config import Config
from tenure.engine import NativeEngine, State
from tenure.engine._network.ports import free_ports

CLUSTER_ID = bytes(16)


def cluster(folder: Path, size: int, config: Config) -> tuple[list[NativeEngine], list[KeyValueMachine]]:
    folder.mkdir(exist_ok=True)
    members = {id: f"127.0.0.1:{port}" for id, port in enumerate(free_ports(size), 1)}
    machines = [KeyValueMachine() for _ in members]
    engines = [
        NativeEngine(
            machine, directory=folder / str(id), cluster_id=CLUSTER_ID, member_id=id, members=members, config=config
        )
        for id, machine in zip(members, machines, strict=True)
    ]
    return engines, machines


def leader_of(engines: list[NativeEngine]) -> NativeEngine:
    while True:
        for engine in engines:
            if engine.state is State.LEADER and engine.try_lease_read() is not None:
                return engine
        time.sleep(0.01)


def bounds(writes: int) -> None:
    with tempfile.TemporaryDirectory(dir=".") as name:
        folder = Path(name)
        engines, machines = cluster(folder, 3, Config(segment_bytes=4 << 20))
        leader = leader_of(engines)
        max_entries = max_segments = max_snapshots = 0

        async def run() -> None:
            nonlocal max_entries, max_segments, max_snapshots
            for begin in range(0, writes, 1000):
                await asyncio.gather(
                    *[
                        leader.aio.propose(encode((b"SET", b"key%06d" % (n % 20_000), bytes(100))), timeout=30)
                        for n in range(begin, min(begin + 1000, writes))
                    ]
                )
                for engine in engines:
                    status = engine.status()
                    max_entries = max(max_entries, status.last_index - status.first_index + 1)
                for id in (1, 2, 3):
                    names = [path.name for path in (folder / str(id)).iterdir()]
                    max_segments = max(max_segments, sum(name.startswith("wal-") for name in names))
                    max_snapshots = max(max_snapshots, sum(name.startswith("snap") for name in names))

        began = time.monotonic()
        asyncio.run(run())
        spent = time.monotonic() - began
        while len({engine.status().applied_index for engine in engines}) > 1:
            time.sleep(0.01)
        equal = len({machine.state_hash for machine in machines}) == 1
        counters = leader.status().counters
        print(
            f"{writes} writes, three members, {spent:.1f} s: at most {max_entries} entries in memory, "
            f"{max_segments} segments of 4 MiB, {max_snapshots} snapshot files; {counters['snapshots']} snapshots, "
            f"{counters['snapshots_failed']} failed; equal state: {equal}; "
            f"longest pass {counters['longest_pass_ns'] / 1e6:.1f} ms"
        )
        for engine in engines:
            engine.close()


def latencies(engine: NativeEngine, count: int, first: int, keys: int) -> list[float]:
    spent = []
    for number in range(first, first + count):
        command = encode((b"SET", b"key%06d" % (number * 7919 % keys), bytes(200)))
        began = time.perf_counter_ns()
        engine.propose(command, timeout=30)
        spent.append((time.perf_counter_ns() - began) / 1e3)
    return spent


def tell(name: str, spent: list[float]) -> None:
    ordered = sorted(spent)
    points = [statistics.median(ordered), *(ordered[int(len(ordered) * share)] for share in (0.99, 0.999)), ordered[-1]]
    print(
        f"{name:>12}: p50 {points[0]:.0f} us, p99 {points[1]:.0f} us, "
        f"p99.9 {points[2]:.0f} us, longest {points[3]:.0f} us"
    )


def pauses(keys: int, writes: int) -> None:
    with tempfile.TemporaryDirectory(dir=".") as name:
        engines, _ = cluster(Path(name) / "with", 1, Config(snapshot_every=20))
        others, _ = cluster(Path(name) / "without", 1, Config(snapshot_every=0))
        for engine in (leader_of(engines), leader_of(others)):
            for begin in range(0, keys, 1000):
                pairs = [word for n in range(begin, begin + 1000) for word in (b"key%06d" % n, bytes(200))]
                engine.propose(encode((b"MSET", *pairs)), timeout=30)
        with_dump: list[float] = []
        without: list[float] = []
        for round_ in range(6):
            without += latencies(others[0], writes, 1 + writes * round_, keys)
            with_dump += latencies(engines[0], writes, 1 + writes * round_, keys)
        counters = engines[0].status().counters
        print(
            f"one caller's durable writes, {keys} keys; a dump of {counters['snapshot_bytes'] / 1e6:.0f} MB takes "
            f"{counters['snapshot_ns'] / 1e6:.0f} ms, {counters['snapshots']} were taken"
        )
        tell("no dump", without)
        tell("with dumps", with_dump)
        for engine in (*engines, *others):
            print(f"longest pass {engine.status().counters['longest_pass_ns'] / 1e6:.1f} ms")
            engine.close()


if __name__ == "__main__":
    parser = options.parser(__doc__)
    parser.add_argument("writes", type=int, nargs="?", default=200_000, help="of the first part")
    asked = options.parse(parser, writes=2_000)
    bounds(asked.writes)
    pauses(*((3_000, 20) if asked.quick else (300_000, 1_000)))
