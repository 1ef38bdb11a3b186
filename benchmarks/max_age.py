"""What a read with `max_age` costs on a follower, against a lease read on the leader; and how fast a store reopens.

Run `python benchmarks/max_age.py`. The goals: at most 1.3 times the lease read, and 0.1 s for `tenure.open`.
"""

from __future__ import annotations

import contextlib
import tempfile
import time
import timeit
from functools import partial
from pathlib import Path
from statistics import median

from fence import interleaved

import tenure
from tenure.coordinator.store import free_addresses

CALLS = 2000


def compare_reads(folder: Path) -> None:
    """Member 1 founds the group and leads it. Member 3 is read the way that attached processes read."""
    members = free_addresses((1, 2, 3))
    with contextlib.ExitStack() as stack:
        leader, follower, attached = (
            stack.enter_context(
                tenure.open(folder / str(id), cluster="bench", member_id=id, members=members, shared=id == 3)
            )
            for id in members
        )
        leader["flag"] = b"on"
        reads = {
            "leader": (leader, "store.get('flag')"),
            "follower": (follower, "store.get('flag', max_age=0.5)"),
            "attached to a follower": (attached, "store.get('flag', max_age=0.5)"),
        }
        timers = {name: timeit.Timer(call, globals={"store": store}) for name, (store, call) in reads.items()}
        found = interleaved({name: partial(timer.timeit, CALLS) for name, timer in timers.items()}, 401)
        for name, seconds in found.items():
            print(f"{name:24} {reads[name][1]:32} {seconds / CALLS * 1e9:5.0f} ns  {seconds / found['leader']:.2f}")
        ages = []
        for _ in range(200):
            time.sleep(0.007)
            ages.append(follower.snapshot(max_age=60).age)
        print(f"age of an idle follower: {min(ages):.2f} to {max(ages):.2f} s")


def reopen_s(directory: Path) -> float:
    """The time to open a group of one, which then gets one more write."""
    began = time.perf_counter()
    with tenure.open(directory) as store:
        took = time.perf_counter() - began
        store.increment("starts")
    return took


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        compare_reads(Path(temporary))
        _, *times = (reopen_s(Path(temporary, "alone")) for _ in range(12))
        print(f"tenure.open with data, group of one: median {median(times):.3f} s, longest {max(times):.3f} s")
