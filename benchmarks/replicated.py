"""What `Replicated.call` costs against `dispatch` of the same machine written by hand, and beside PySyncObj.

Run `python benchmarks/replicated.py`; `pip install pysyncobj` adds that library. Each group has three processes, and
the callers are threads of its leader. The rounds alternate, and the medians of their ratios are compared. The goal for
`call` is 1.2 times the time of `dispatch`.

tenure syncs every write to a majority of the disks. PySyncObj keeps its log in memory here, and runs with several
settings: compare its fastest.
"""

from __future__ import annotations

import contextlib
import importlib.util
import json
import logging
import multiprocessing
import pickle
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

import options

from tenure.coordinator import Coordinator
from tenure.engine import NativeEngine, State
from tenure.engine._network.ports import free_ports
from tenure.replicated import Replicated, command

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    Measure = Callable[[int, float], float]

GOAL = 1.2
CALLERS = (1, 64)
QUICK_TICKS = {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.001}
PEER_SETTINGS = {
    "unbatched": {"appendEntriesUseBatch": False},
    "unbatched, 1 ms ticks": {"appendEntriesUseBatch": False} | QUICK_TICKS,
    "batched, 1 ms ticks": QUICK_TICKS,
    "batched, 0.1 ms ticks": {"autoTickPeriod": 0.0001, "appendEntriesPeriod": 0.0001},
}


class Stock:
    def __init__(self) -> None:
        self.left: dict[str, int] = {}

    @command
    def add(self, article: str, n: int) -> int:
        self.left[article] = self.left.get(article, 0) + n
        return self.left[article]


class StockByHand(Stock):
    """As docs/engine.md writes a machine: commands in JSON. It repeats nothing."""

    def apply(self, batch):
        return [b"%d" % self.add(*json.loads(one.data)) for one in batch]

    def snapshot(self):
        return [pickle.dumps(self.left)]

    def restore(self, pieces):
        self.left = pickle.loads(b"".join(pieces))


@contextlib.contextmanager
def by_hand(id, members, directory):
    engine = NativeEngine(StockByHand(), directory=directory, cluster_id="bench", member_id=id, members=members)
    with Coordinator(engine) as shop:
        yield lambda: int(shop.dispatch(json.dumps(["hat", 1]).encode()).value), lambda: engine.state is State.LEADER


@contextlib.contextmanager
def replicated(id, members, directory):
    with Replicated(Stock, directory, cluster="bench", member_id=id, members=members) as stock:
        yield lambda: stock.call(Stock.add, "hat", 1), lambda: stock.engine.state is State.LEADER


@contextlib.contextmanager
def peer(settings, id, members, directory):
    import pysyncobj

    logging.disable()  # it warns of resent entries at such short ticks

    class PeerStock(pysyncobj.SyncObj):
        def __init__(self):
            others = [address for other, address in members.items() if other != id]
            super().__init__(members[id], others, pysyncobj.SyncObjConf(connectionRetryTime=0.1, **settings))
            self.left = {}

        @pysyncobj.replicated_sync(timeout=30)
        def add(self, article, n):
            return Stock.add(self, article, n)

    stock = PeerStock()
    yield lambda: stock.add("hat", 1), stock._isLeader


def rate_of(call: Callable[[], object], callers: int, seconds: float) -> float:
    began = time.perf_counter()

    def repeat(_: int) -> int:
        count = 0
        while count == 0 or time.perf_counter() < began + seconds:
            call()
            count += 1
        return count

    with ThreadPoolExecutor(callers) as pool:
        return sum(pool.map(repeat, range(callers))) / (time.perf_counter() - began)


def serve(kind, id, members, directory, pipe) -> None:
    """A member. It answers each request with its rate, or with 0 if it does not lead."""
    with kind(id, members, f"{directory}/{id}") as (call, leads):
        while True:
            request = pipe.recv()
            pipe.send(rate_of(call, *request) if leads() else 0)


@contextlib.contextmanager
def group(kind) -> Iterator[Measure]:
    """Start three members. Yields a function that measures the calls a second of so many callers."""
    context = multiprocessing.get_context("spawn")
    members = {id: f"127.0.0.1:{port}" for id, port in enumerate(free_ports(3), 1)}
    pipes, processes = [], []

    def measure(callers: int, seconds: float) -> float:
        until = time.monotonic() + 60
        while time.monotonic() < until:
            for pipe in pipes:
                pipe.send((callers, seconds))
                if rate := pipe.recv():
                    return rate
            time.sleep(0.05)
        raise TimeoutError("no member leads")

    with tempfile.TemporaryDirectory() as directory:
        try:
            for id in members:
                pipe, theirs = context.Pipe()
                pipes.append(pipe)
                processes.append(context.Process(target=serve, args=(kind, id, members, directory, theirs)))
                processes[-1].start()
                theirs.close()
            measure(1, 0.05)
            yield measure
        finally:
            for process in processes:
                process.kill()
                process.join()


def compare(first: Measure, second: Measure, callers: int, rounds: int, seconds: float) -> tuple[float, float, float]:
    """Return the median rate of each, and the median ratio of the first to the second."""
    pairs = [(first(callers, seconds), second(callers, seconds)) for _ in range(rounds)]
    return *map(statistics.median, zip(*pairs, strict=True)), statistics.median(one / other for one, other in pairs)


def main() -> None:
    is_quick = options.is_quick(__doc__)
    rounds, seconds = (1, 0.05) if is_quick else (31, 0.2)
    with group(replicated) as call:
        with group(by_hand) as dispatch:
            for callers in CALLERS:
                usual, rate, ratio = compare(dispatch, call, callers, rounds, seconds)
                print(
                    f"{callers:2} callers: dispatch {usual:7,.0f}/s, call {rate:7,.0f}/s, "
                    f"time of call / dispatch {ratio:.2f}, goal {GOAL:g} {'met' if ratio <= GOAL else 'MISSED'}"
                )
        if importlib.util.find_spec("pysyncobj") is None:
            return
        # Its members poll. So they run one setting at a time, and take processor time from `call`, too.
        for name, settings in list(PEER_SETTINGS.items())[: 1 if is_quick else None]:
            with group(partial(peer, settings)) as measure:
                for callers in CALLERS:
                    rate, theirs, ratio = compare(call, measure, callers, min(rounds, 7), 2 * seconds)
                    print(
                        f"{callers:2} callers: call {rate:7,.0f}/s, PySyncObj {theirs:7,.0f}/s, "
                        f"ratio of the rates {ratio:5.1f} ({name})"
                    )


if __name__ == "__main__":
    main()
