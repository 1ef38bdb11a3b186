"""Compares `Replicated.call` with `dispatch` on an equivalent hand-written state machine, and with PySyncObj.

Run `python benchmarks/replicated.py`. PySyncObj is included if it is installed. Each group has three processes, and
calls come from threads in the leader's process. Rounds are interleaved, and the round with the median ratio is shown.
`call` should take at most 1.2 times as long as `dispatch`.

tenure syncs every write to a majority of disks, while PySyncObj keeps its log in memory here. PySyncObj runs in
several configurations; compare against the fastest.

Also reports CPU time per call across all three members, once with string and integer arguments and once with a
dataclass argument and result. `--beside FOLDER` compares these times with another tenure build, such as
`build/previous/*/src` after `make mixed`.

`--sizes` measures snapshots instead, on one member with default settings and 100,000 or 1,000,000 dataclass entries,
while 64 tasks make calls and one thread reads. It also supports `--beside`.

`--checks` measures the rate and the longest pause of calls on three members with 1,000 to 1,000,000 such entries, which
take checkpoints and compare their states. With `--beside`, it shows what that costs.
"""

import asyncio
import contextlib
import dataclasses
import importlib.util
import json
import logging
import multiprocessing
import pickle
import resource
import statistics
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from pathlib import Path
lazy from collections.abc import Callable, Iterator

import options

from tenure._bench import timing  # import the module: this script also runs on older releases that lack some names
from tenure.coordinator import Coordinator
from tenure.engine import NativeEngine, State
from tenure.engine._network.ports import free_ports
from tenure.replicated import Replicated, command

type Measure = Callable[[int, float], float]  # (callers, seconds) -> rate

GOAL = 1.2
CALLERS = (1, 64)
QUICK_TICKS = {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.001}
PEER_SETTINGS = {
    "unbatched": {"appendEntriesUseBatch": False},
    "unbatched, 1 ms ticks": {"appendEntriesUseBatch": False} | QUICK_TICKS,
    "batched, 1 ms ticks": QUICK_TICKS,
    "batched, 0.1 ms ticks": {"autoTickPeriod": 0.0001, "appendEntriesPeriod": 0.0001},
}


@dataclasses.dataclass
class Delivery:
    article: str
    n: int


class Stock:
    def __init__(self) -> None:
        self.left: dict[str, int] = {}

    @command
    def add(self, article: str, n: int) -> int:
        self.left[article] = self.left.get(article, 0) + n
        return self.left[article]

    @command
    def receive(self, delivery: Delivery) -> Delivery:
        return Delivery(delivery.article, self.add(delivery.article, delivery.n))


class StockByHand(Stock):
    """A hand-written state machine with JSON commands, as in docs/state-machines.md. No retries."""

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
def with_dataclasses(id, members, directory):
    with Replicated(Stock, directory, cluster="bench", member_id=id, members=members) as stock:
        yield lambda: stock.call(Stock.receive, Delivery("hat", 1)), lambda: stock.engine.state is State.LEADER


@contextlib.contextmanager
def peer(settings, id, members, directory):
    import pysyncobj

    logging.disable()  # PySyncObj warns about resent entries with ticks this short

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


def run_calls(call: Callable[[], object], callers: int, seconds: float) -> tuple[int, float]:
    """Return the call count and the elapsed seconds."""
    began = time.perf_counter()

    def repeat(_: int) -> int:
        count = 0
        while count == 0 or time.perf_counter() < began + seconds:
            call()
            count += 1
        return count

    with ThreadPoolExecutor(callers) as pool:
        return sum(pool.map(repeat, range(callers))), time.perf_counter() - began


def serve(kind, id, members, directory, pipe) -> None:
    """Run a member. On request, it reports its CPU time (for None) or, if it is the leader, runs a workload."""
    with kind(id, members, f"{directory}/{id}") as (call, leads):
        while True:
            load = pipe.recv()
            pipe.send(time.process_time() if load is None else run_calls(call, *load) if leads() else None)


@contextlib.contextmanager
def group(kind, *, by_processor: bool = False, parent: str | None = None) -> Iterator[Measure]:
    """Start three members, and yield a function that measures calls per wall-clock or CPU second."""
    context = multiprocessing.get_context("spawn")
    members = {id: f"127.0.0.1:{port}" for id, port in enumerate(free_ports(3), 1)}
    pipes, processes = [], []

    def spent_s() -> float:
        for pipe in pipes:
            pipe.send(None)
        return sum(pipe.recv() for pipe in pipes)

    def measure(callers: int, seconds: float) -> float:
        until = time.monotonic() + 60
        while time.monotonic() < until:
            for pipe in pipes:
                before_s = spent_s()
                pipe.send((callers, seconds))
                if result := pipe.recv():
                    calls, wall_s = result
                    return calls / (spent_s() - before_s if by_processor else wall_s)
            time.sleep(0.05)
        raise TimeoutError("no member leads")

    with tempfile.TemporaryDirectory(dir=parent) as directory:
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
    """Return both rates and their ratio (first / second) for the median round."""
    one, other = timing.median_round((first(callers, seconds), second(callers, seconds)) for _ in range(rounds))
    return one, other, one / other


# -------------------------------------------------------------------------------------------------------- large states


@dataclasses.dataclass
class Account:
    name: str
    cents: int = 0


class Accounts:
    def __init__(self) -> None:
        self.accounts: dict[int, Account] = {}

    @command
    def open(self, first: int, count: int) -> None:
        self.accounts |= {number: Account(f"customer {number}") for number in range(first, first + count)}

    @command
    def deposit(self, number: int) -> None:
        self.accounts[number].cents += 1


class Pauses:
    """Tracks the longest gap between events."""

    def __init__(self) -> None:
        self.longest_s, self._last_s = 0.0, time.perf_counter()

    def note(self) -> None:
        now_s = time.perf_counter()
        self.longest_s, self._last_s = max(self.longest_s, now_s - self._last_s), now_s


def time_snapshots(machine, spent_s: list[float]) -> None:
    """Record the CPU time spent writing snapshots and, if this release does so, test-loading them."""

    def timed(function):
        def run(*arguments):
            began_s = time.thread_time()
            try:
                return function(*arguments)
            finally:
                spent_s.append(time.thread_time() - began_s)

        return run

    machine._attributes.dump = timed(machine._attributes.dump)
    # Up to f6e28089, the load tester was called `trial`.
    if tester := getattr(machine._attributes, "load_tester", None) or getattr(machine._attributes, "trial", None):
        tester.load = timed(tester.load)
    elif hasattr(machine._attributes, "load_on_trial"):
        machine._attributes.load_on_trial = timed(machine._attributes.load_on_trial)


def measure_snapshots(entries: int, snapshots: int) -> dict[str, float]:
    """Measure CPU time and pauses between the ends of two snapshots. Runs in a process of its own."""
    with tempfile.TemporaryDirectory() as directory, Replicated(Accounts, directory) as usual:
        bank, spent_s = usual.with_timeout(600), []
        for first in range(0, entries, 10_000):
            bank.call(Accounts.open, first, min(entries, 10_000))
        bank.engine.take_snapshot(timeout=600)
        time_snapshots(bank.engine.state_machine, spent_s)
        pauses, began_s, calls, is_over = (
            {name: Pauses() for name in ("calls", "reads", "loop")},
            time.process_time(),
            0,
            False,
        )

        async def call(number: int) -> None:
            nonlocal calls
            while not is_over:
                await bank.aio.call(Accounts.deposit, number)
                calls += 1
                pauses["calls"].note()

        def read() -> None:
            while not is_over:
                bank.read(lambda state: state.accounts[0].cents)
                pauses["reads"].note()
                time.sleep(0.005)

        async def run() -> None:
            nonlocal is_over
            tasks = asyncio.gather(asyncio.to_thread(read), *map(call, range(64)))
            while bank.engine.status().counters["snapshots"] <= snapshots and not tasks.done():
                await asyncio.sleep(0.005)
                pauses["loop"].note()
            is_over = True
            await tasks

        asyncio.run(run())
        found = {f"pause of {name}, s": one.longest_s for name, one in pauses.items()}
        found["snapshots' share of processor time"] = sum(spent_s) / (time.process_time() - began_s)
        found["snapshots for 10,000 calls, s"] = sum(spent_s) / calls * 10_000
        return found | {"peak memory, GiB": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / (1 << 20)}


@contextlib.contextmanager
def importing_from(folder: str | None) -> Iterator[None]:
    """Make processes spawned in this block import tenure from `folder`."""
    usual = sys.path[:]
    sys.path[:0] = [folder] if folder else []
    try:
        yield
    finally:
        sys.path[:] = usual


def report_sizes(sizes: tuple[int, ...], snapshots: int, beside: str | None) -> None:
    for entries in sizes:
        results = []
        for folder in (None, beside) if beside else (None,):
            with importing_from(folder), ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
                results.append(pool.submit(measure_snapshots, entries, snapshots).result())
        for name, value in results[0].items():
            other = f", beside {results[1][name]:6.2f}, ratio {value / results[1][name]:.2f}" if beside else ""
            print(f"{entries:9,} entries: {name:35} {value:6.2f}{other}", flush=True)


@contextlib.contextmanager
def with_accounts(entries, id, members, directory):
    """The calls keep their longest duration in the file `longest`."""
    with Replicated(Accounts, directory, cluster="bench", member_id=id, members=members) as usual:
        bank, longest_s = usual.with_timeout(600), 0.0

        def deposit() -> None:
            nonlocal longest_s
            began_s = time.perf_counter()
            bank.call(Accounts.deposit, 0)
            if (spent_s := time.perf_counter() - began_s) > longest_s:
                longest_s = spent_s
                Path(directory, "longest").write_text(str(spent_s))

        for first in range(0, entries, 10_000) if id == 1 else ():
            bank.call(Accounts.open, first, min(entries, 10_000))
        bank.wait_for(lambda state: len(state.accounts) == entries)
        bank.engine.take_snapshot(timeout=600)
        yield deposit, lambda: bank.engine.state is State.LEADER


def report_checks(sizes: dict[int, float], rounds: int, beside: str | None) -> None:
    """`sizes` has the length of a round for each number of entries. The mean counts, since snapshots are rare."""
    for entries, seconds in sizes.items():
        with contextlib.ExitStack() as stack:
            groups = {}
            for folder in (None, beside) if beside else (None,):
                parent = stack.enter_context(tempfile.TemporaryDirectory())
                with importing_from(folder):
                    groups[parent] = stack.enter_context(group(partial(with_accounts, entries), parent=parent))
            for callers in CALLERS:
                rates = [[measure(callers, seconds) for measure in groups.values()] for _ in range(rounds)]
                own, *other = map(statistics.fmean, zip(*rates, strict=True))
                pauses = [max(float(path.read_text()) for path in Path(one).glob("*/*/longest")) for one in groups]
                text = f"{entries:9,} entries, {callers:2} callers: {own:7,.0f}/s, longest call {pauses[0]:.3f} s"
                if beside:
                    text += f"; beside {other[0]:7,.0f}/s, {pauses[1]:.3f} s; ratio of the rates {own / other[0]:.2f}"
                print(text, flush=True)


def report_costs(beside: str | None, rounds: int, seconds: float) -> None:
    for name, kind in (("scalars", replicated), ("dataclasses", with_dataclasses)):
        with group(kind, by_processor=True) as call, contextlib.ExitStack() as stack:
            with importing_from(beside):
                former = stack.enter_context(group(kind, by_processor=True)) if beside else None
            for callers in CALLERS:
                if former is None:
                    rate, other = statistics.median(call(callers, seconds) for _ in range(rounds)), ""
                else:
                    theirs, rate, ratio = compare(former, call, callers, rounds, seconds)
                    other = f", beside {1e6 / theirs:4.0f} us, ratio {ratio:.2f}"
                print(
                    f"{callers:2} callers, {name:11}: processor time of a call {1e6 / rate:4.0f} us{other}", flush=True
                )


def report_reads(rounds: int, count: int) -> None:
    def hats(state: Stock) -> int:
        return state.left["hat"]

    async def one_round() -> tuple[float, float]:
        began_s = time.thread_time()
        for _ in range(count):
            await stock.aio.read(hats)
        between_s = time.thread_time()
        for _ in range(count):
            stock.read(hats)
        return (between_s - began_s) / count, (time.thread_time() - between_s) / count

    with tempfile.TemporaryDirectory() as directory, Replicated(Stock, directory) as stock:
        stock.with_timeout(60).call(Stock.add, "hat", 1)
        awaited_s, plain_s = timing.median_round(asyncio.run(one_round()) for _ in range(rounds))
    print(f"aio.read {awaited_s * 1e9:.0f} ns, read {plain_s * 1e9:.0f} ns, ratio {awaited_s / plain_s:.1f}")


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--sizes", action="store_true", help="measure the snapshots of large states")
    parser.add_argument("--checks", action="store_true", help="measure checkpoints and comparisons")
    parser.add_argument("--beside", metavar="FOLDER", help="the packages of another release")
    given = parser.parse_args()
    is_quick = given.quick
    rounds, seconds = (1, 0.05) if is_quick else (31, 0.2)
    if given.sizes or is_quick:
        report_sizes((100,) if is_quick else (100_000, 1_000_000), 1 if is_quick else 2, given.beside)
    if given.checks or is_quick:
        sizes = {100: 0.05} if is_quick else {1000: 1.0, 100_000: 2.0, 1_000_000: 5.0}
        report_checks(sizes, 1 if is_quick else 5, given.beside)
    if given.sizes or given.checks:
        return
    report_costs(given.beside, rounds, seconds)
    report_reads(rounds, 100 if is_quick else 10_000)
    if given.beside:
        return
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
        # PySyncObj's polling uses CPU time, which also slows `call`, so run one configuration at a time.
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
