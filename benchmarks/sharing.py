"""What sharing a store costs: writes, compared with an unshared store, and the pause after the holder is killed."""

from __future__ import annotations

import asyncio
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import tenure

HOLDER = "import sys, tenure; store = tenure.open(sys.argv[1], shared=True); print(flush=True); sys.stdin.read()"
ROUNDS, WRITES, KEYS, KILLS = 5, 200, 100_000, 3


def write_us(store: tenure.Store) -> tuple[float, float]:
    """The median time of a write from a thread, and from a task."""

    async def measure(*, awaited: bool) -> float:
        times = []
        for _ in range(WRITES):
            begun = time.perf_counter()
            if awaited:
                await store.aio.set("key", b"value")
            else:
                store.set("key", b"value")
            times.append(time.perf_counter() - begun)
        return statistics.median(times) * 1e6

    return asyncio.run(measure(awaited=False)), asyncio.run(measure(awaited=True))


def compare_writes(attached: tenure.Store, folder: Path) -> None:
    with tenure.open(folder / "own") as own:
        rounds = [(write_us(own), write_us(attached)) for _ in range(ROUNDS)]
    for kind, name in enumerate(("write", "awaited write")):
        own_us, attached_us = (statistics.median(one[side][kind] for one in rounds) for side in range(2))
        print(f"{name}: {own_us:.0f} us unshared, {attached_us:.0f} us attached, {attached_us / own_us:.2f} times")


def main(folder: Path) -> None:
    directory = folder / "shared"
    with tenure.open(directory) as store:
        for first in range(0, KEYS, 1000):
            store.set_many({f"key:{number}": bytes(64) for number in range(first, first + 1000)})
    for turn in range(KILLS):
        command = [sys.executable, "-c", HOLDER, str(directory)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdout is not None
            holder.stdout.readline()
            with tenure.open(directory, shared=True) as store:
                if turn == 0:
                    compare_writes(store, folder)
                begun = time.perf_counter()
                holder.kill()
                holder.wait()
                store.increment("kills")
                store.get("key:0")
                print(f"holder of {KEYS:,} keys killed: calls go on after {time.perf_counter() - begun:.2f} s")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
