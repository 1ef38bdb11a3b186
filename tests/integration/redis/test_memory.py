"""Detects memory leaks in members from allocator statistics.

The usage that `mallinfo2` reports fluctuates with cached entries and in-flight requests, so we take the minimum of
each time window. Growing tables and buffers cause occasional steps, whereas a leak grows in every window. The test
passes once several consecutive windows are level. It runs in a subprocess with glibc's thread caches disabled, because
cached blocks count as in use.
"""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import count, pairwise
from pathlib import Path

import pytest
from tests.harness.allocator import HAS_MALLINFO, in_use
from tests.harness.waiting import HANG_S, collect_garbage
from tests.harness.wire import Wire, encode

from . import cluster as clusters

BATCH = 500
BATCHES = 40  # minimum per window
SNAPSHOTS = 26  # minimum leader snapshots per window, for loads that write
WINDOWS = 30  # give up after this many
IN_A_ROW = 3
ALLOWED_BYTES = 8_000  # allowed growth over IN_A_ROW windows
ROOT = Path(__file__).resolve().parents[3]


def ask(wire: Wire, *commands: bytes) -> None:
    wire.send(b"".join(commands))
    for _ in commands:
        wire.reply()


def writes(cluster: clusters.Members, wires: list[Wire]) -> Iterator[None]:
    """Overwrite a fixed set of keys with equal-sized values, through the leader and a follower."""
    for turn in count():
        for i, wire in enumerate(wires):
            ask(wire, *(encode("SET", f"key:{i}:{n % 200}", f"{turn:0100}") for n in range(BATCH // len(wires))))
        yield


def ends(cluster: clusters.Members, wires: list[Wire]) -> Iterator[None]:
    """Create keys that soon expire or are deleted."""
    while True:
        ask(wires[0], *(encode("SET", f"short:{n}", "value", "PX", 1 + n % 20) for n in range(BATCH // 4)))
        ask(wires[1], *(encode("SET", f"long:{n}", "value") for n in range(BATCH // 4)))
        ask(wires[0], *(encode("GET", f"short:{n}") for n in range(BATCH // 4)))
        ask(wires[1], *(encode("DEL", f"long:{n}") for n in range(BATCH // 4)))
        yield


def connections(cluster: clusters.Members, wires: list[Wire]) -> Iterator[None]:
    """Connect, and disconnect after a complete request, a partial request, or none."""
    ports = [member.port for member in cluster.members.values()]
    words = (encode("PING") + encode("GET", "key"), b"", encode("SET", "key", "value")[:-9], encode("NOSUCH", "x"))
    while True:
        for n in range(BATCH // 10):
            with socket.create_connection(("127.0.0.1", ports[n % len(ports)]), HANG_S) as one:
                one.sendall(words[n % len(words)])
                if n % len(words) == 0:
                    one.recv(100)
        yield


LOADS: dict[str, Callable[..., Iterator[None]]] = {"writes": writes, "ends": ends, "connections": connections}


def smallest_growth(windows: list[int]) -> int:
    """Return the smallest growth over any IN_A_ROW consecutive windows."""
    return min(
        (later - earlier for earlier, later in zip(windows, windows[IN_A_ROW:], strict=False)), default=ALLOWED_BYTES
    )


def measure(kind: str, directory: Path) -> dict[str, object]:
    """Run the load, and return the minimum memory use in each window."""
    with clusters.cluster(directory, 3, snapshot_every=8, segment_bytes=2 << 20) as cluster:
        leader, follower = cluster.leader(), cluster.follower()
        with Wire(leader.port) as near, Wire(follower.port) as far:
            load = LOADS[kind](cluster, [near, far])

            def least() -> int:
                # A fast machine batches the writes into fewer entries, and so takes fewer snapshots.
                enough = leader.core.gauges()["snapshots"] + (0 if kind == "connections" else SNAPSHOTS)
                found = []
                while len(found) < BATCHES or leader.core.gauges()["snapshots"] < enough:
                    next(load)
                    found.append(in_use())
                collect_garbage()
                return min(*found, in_use())

            windows = [least()]
            while len(windows) < WINDOWS and smallest_growth(windows) >= ALLOWED_BYTES:
                windows.append(least())
        return {"windows": windows, "snapshots": leader.core.gauges()["snapshots"]}


@pytest.mark.figures
@pytest.mark.skipif(not HAS_MALLINFO, reason="needs glibc")
@pytest.mark.parametrize("kind", LOADS)
def test_memory_use_stabilizes_under_sustained_load(tmp_path: Path, kind: str) -> None:
    """Detects a cluster-wide leak of 8 kB per 60,000 writes, 200 snapshots or 6,000 connections."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.integration.redis.test_memory", kind, str(tmp_path)],
        env={**os.environ, "GLIBC_TUNABLES": "glibc.malloc.tcache_count=0", "PYTHONPATH": str(ROOT / "src")},
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=4 * HANG_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    grown = [later - earlier for earlier, later in pairwise(found["windows"])]
    print(
        f"{kind}: in use {found['windows'][0]:,}, then {[f'{one:+,}' for one in grown]}; {found['snapshots']} snapshots"
    )
    assert smallest_growth(found["windows"]) < ALLOWED_BYTES
    assert kind == "connections" or found["snapshots"] > 100


if __name__ == "__main__":
    print(json.dumps(measure(sys.argv[1], Path(sys.argv[2]))))
