"""Compares the calling thread's processor time on several groups with that on one, all in this process.

Reports the best of interleaved rounds.
"""

import contextlib
import time
from functools import partial
lazy from collections.abc import Callable

import deployments
import options

lazy from tenure import KeyValue

GROUP_COUNTS = (1, 3, 16)


def change_us(store: KeyValue, count: int, *, keys_per_write: int) -> float:
    """Return the cost of taking a change that is already queued."""
    with store.watch("prices/") as changes, store.watch("prices/") as witness:
        for first in range(0, count, keys_per_write):
            store.set_many({f"prices/{first + number}": b"1" for number in range(keys_per_write)})
        for _ in range(count):
            witness.next()
        time.sleep(0.1)  # the two watches may be filled one after the other
        began = time.thread_time()
        for _ in range(count):
            next(changes)
        return (time.thread_time() - began) / count * 1e6


def snapshot_us(store: KeyValue, count: int) -> float:
    """Return the cost of a snapshot with one `get`."""
    store["colour"] = b"green"
    began = time.thread_time()
    for _ in range(10 * count):
        with store.snapshot() as snapshot:
            snapshot.get("colour")
    return (time.thread_time() - began) / (10 * count) * 1e6


def main() -> None:
    rounds, count = (1, 100) if options.is_quick(__doc__) else (5, 500)
    calls: dict[str, tuple[Callable[[KeyValue, int], float], dict[int, int]]] = {
        "a queued change, 100 to a write": (partial(change_us, keys_per_write=100), {3: 6, 16: 8}),
        "a queued change, 1 to a write": (partial(change_us, keys_per_write=1), {3: 6, 16: 8}),
        "a snapshot with one get": (snapshot_us, {3: 4}),
    }
    with contextlib.ExitStack() as stack:
        stores = [stack.enter_context(deployments.embedded_groups(groups)) for groups in GROUP_COUNTS]
        for name, (measure, goals) in calls.items():
            costs = [[measure(store, count) for store in stores] for _ in range(rounds)]
            best = dict(zip(GROUP_COUNTS, map(min, zip(*costs, strict=True)), strict=True))
            for groups, goal in goals.items():
                print(
                    f"{name}: {best[groups]:.1f} µs on {groups} groups, {best[1]:.1f} µs on one: "
                    f"{best[groups] / best[1]:.1f} times (goal {goal})"
                )


if __name__ == "__main__":
    main()
