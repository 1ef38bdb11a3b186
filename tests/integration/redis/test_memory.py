"""What the members hold on to does not grow with what was done: the allocator tells in seconds what hours would.

`mallinfo2` says how much is in use. It swings with the entries in memory and with whatever is under way, so the least
value of a window counts: that is what was never freed in all that time. Tables and buffers that reach their size make
a step in one window or another. A leak grows in every window, so it never gives a few equal ones in a row. The
allocator's caches for threads, which count as in use while they fill, are switched off: so this runs in a process of
its own.
"""

from __future__ import annotations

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
BATCHES = 40  # in a window, at least
SNAPSHOTS = 26  # of the leader in a window with writes, at least
WINDOWS = 30  # at most
IN_A_ROW = 3
ALLOWED_BYTES = 8_000  # in so many
ROOT = Path(__file__).resolve().parents[3]


def ask(wire: Wire, *commands: bytes) -> None:
    wire.send(b"".join(commands))
    for _ in commands:
        wire.reply()


def writes(cluster: clusters.Members, wires: list[Wire]) -> Iterator[None]:
    """Values of equal size under a few keys, sent by the leader's clients and by a follower's."""
    for turn in count():
        for i, wire in enumerate(wires):
            ask(wire, *(encode("SET", f"key:{i}:{n % 200}", f"{turn:0100}") for n in range(BATCH // len(wires))))
        yield


def ends(cluster: clusters.Members, wires: list[Wire]) -> Iterator[None]:
    """Keys that expire soon, and keys that are deleted."""
    while True:
        ask(wires[0], *(encode("SET", f"short:{n}", "value", "PX", 1 + n % 20) for n in range(BATCH // 4)))
        ask(wires[1], *(encode("SET", f"long:{n}", "value") for n in range(BATCH // 4)))
        ask(wires[0], *(encode("GET", f"short:{n}") for n in range(BATCH // 4)))
        ask(wires[1], *(encode("DEL", f"long:{n}") for n in range(BATCH // 4)))
        yield


def connections(cluster: clusters.Members, wires: list[Wire]) -> Iterator[None]:
    """Clients that connect and disconnect: after a request, without one, or in the middle of one."""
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
    """Over this many consecutive windows."""
    return min(
        (later - earlier for earlier, later in zip(windows, windows[IN_A_ROW:], strict=False)), default=ALLOWED_BYTES
    )


def measure(kind: str, directory: Path) -> dict[str, object]:
    """The least that was in use in each window."""
    with clusters.cluster(directory, 3, snapshot_every=8, segment_bytes=2 << 20) as cluster:
        leader, follower = cluster.leader(), cluster.follower()
        with Wire(leader.port) as near, Wire(follower.port) as far:
            load = LOADS[kind](cluster, [near, far])

            def least() -> int:
                # A fast machine makes fewer entries of the same writes, and so fewer snapshots.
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
def test_what_is_in_use_does_not_grow(tmp_path: Path, kind: str) -> None:
    """Fails when 60 000 writes, 200 snapshots or 6000 connections always leave 8 kB behind in the three members."""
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
