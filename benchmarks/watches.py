"""Measures the overhead and notification latency of watches.

delay      time from the start of a write to its notification, relative to write latency, amid writes to other keys
unrelated  writes to unwatched keys, with and without a watcher in the process
crowd      adding, notifying and closing a watcher, with 5,000 other watchers and with 500

Each group has three members. This process both writes and watches. It either runs the leader, attaches to the leader's
process, or connects to it.
"""

import asyncio
import contextlib
import dataclasses
import itertools
import logging
import multiprocessing
import queue
import tempfile
import threading
import time
from pathlib import Path
from statistics import median
from typing import Any
lazy from collections.abc import Callable, Iterator

import options

import tenure
from tenure._api import commands
from tenure._process.background import background
from tenure.engine._opening import free_addresses

GOAL = 1.2
LIMIT_S = 30.0
now_ns = time.perf_counter_ns


def serve(pipe: Any, directory: Path, arguments: dict[str, Any]) -> None:
    """Run a member that transfers leadership to member 1 on request."""
    logging.disable(logging.WARNING)  # silence warnings about peers that have not started yet
    with tenure.open(directory, **arguments) as store, contextlib.suppress(EOFError):
        while True:
            pipe.send(None)
            pipe.recv()
            if store.engine.leader == arguments["member_id"]:
                store.engine.transfer_leadership(1)


@contextlib.contextmanager
def opened(way: str) -> Iterator[Any]:
    """Start a cluster led by member 1, and yield that member's store."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        members = free_addresses([1, 2, 3, 4])
        redis = members.pop(4)
        arguments: dict[int, dict[str, Any]] = {
            id: {"cluster": "bench", "member_id": id, "members": members} for id in members
        }
        arguments[1] |= {"attached": {"shared": True, "keeper": False}, "connected": {"redis": redis}}.get(way, {})
        pipes = {}
        for id in (2, 3) if way == "member" else (1, 2, 3):
            pipes[id], theirs = multiprocessing.Pipe()
            process = multiprocessing.get_context("spawn").Process(
                target=serve, args=(theirs, folder / str(id), arguments[id])
            )
            process.start()
            theirs.close()
            stack.callback(process.join)
            stack.callback(process.kill)
        for pipe in pipes.values():
            pipe.recv()
        store = stack.enter_context(
            tenure.connect(redis) if way == "connected" else tenure.open(folder / "1", **arguments[1])
        )
        store.set("ready", b"", timeout=LIMIT_S)
        for pipe in (pipes[2], pipes[3]):
            pipe.send(None)
            pipe.recv()
        yield store


def report(way: str, name: str, value_ns: float, reference_ns: float, goal: float | None = GOAL) -> None:
    ratio = value_ns / reference_ns
    goal_text = "" if goal is None else f"  goal {goal}  {'met' if ratio <= goal else 'MISSED'}"
    print(f"{way:9} {name:36} {ratio:6.2f}  {value_ns / 1e3:7.1f} against {reference_ns / 1e3:7.1f} us{goal_text}")


# ---------------------------------------------------------------------------------------------------------------- delay
# Each watcher below yields a function that waits for a given value and returns its arrival time.


@contextlib.contextmanager
def in_the_writer(store: Any) -> Iterator[Callable[[int], int]]:
    with store.watch("watched/") as changes:
        yield lambda _: changes.next(LIMIT_S) and now_ns()


@contextlib.contextmanager
def in_a_thread(changes: Any, follow: Callable[[Callable[[int], None]], object]) -> Iterator[Callable[[int], int]]:
    arrivals: queue.SimpleQueue[int] = queue.SimpleQueue()
    thread = threading.Thread(target=follow, args=(arrivals.put,))
    thread.start()
    try:
        yield lambda _: arrivals.get(timeout=LIMIT_S)
    finally:
        changes.close()
        thread.join()


def blocking(store: Any) -> contextlib.AbstractContextManager[Callable[[int], int]]:
    changes = store.watch("watched/")
    return in_a_thread(changes, lambda note: [note(now_ns()) for _ in changes])


def with_asyncio(store: Any) -> contextlib.AbstractContextManager[Callable[[int], int]]:
    changes = store.aio.watch("watched/", after=store.snapshot().version)

    async def follow(note: Callable[[int], None]) -> None:
        async for _ in changes:
            note(now_ns())

    return in_a_thread(changes, lambda note: asyncio.run(follow(note)))


@dataclasses.dataclass
class Flags:
    number: int = 0


@contextlib.contextmanager
def as_settings(store: Any) -> Iterator[Callable[[int], int]]:
    flags = store.settings("watched/", Flags)

    def shown(number: int) -> int:
        while flags.number != number:
            time.sleep(0)
        return now_ns()

    yield shown


def delay(way: str, store: Any, quick: bool) -> None:
    def write(key: str, number: int) -> int:
        """Write directly to the backend, since `store.set` would wait for the local settings to update."""
        began = now_ns()
        store._backend.send(commands.set(key, b"%d" % number, None, None), None)
        return began

    numbers = itertools.count(1)
    kinds = {"the writer": in_the_writer, "a thread": blocking, "a task": with_asyncio, "settings": as_settings}
    for name, kind in kinds.items():
        writes, changes = [], []
        with kind(store) as arrival:
            for number in itertools.islice(numbers, 3 if quick else 200):
                write("other", number)
                began = write("other", number)
                writes.append(now_ns() - began)
                began = write("watched/number", number)
                changes.append(arrival(number) - began)
        report(way, f"a change reaches {name}", median(changes), median(writes))


# ------------------------------------------------------------------------------------------------------------ unrelated


def other_python_threads() -> tuple[int, int]:
    """Return the CPU time and wakeup count of other Python threads. Native threads are excluded by name."""
    own_name, used_ns, sleeps = Path("/proc/thread-self/comm").read_text(), 0, 0
    for task in Path("/proc/self/task").iterdir():
        with contextlib.suppress(OSError):
            if int(task.name) != threading.get_native_id() and (task / "comm").read_text() == own_name:
                used_ns += int((task / "schedstat").read_text().split()[0])
                sleeps += int((task / "status").read_text().partition("\nvoluntary_ctxt_switches:")[2].split()[0])
    return used_ns, sleeps


def unrelated(way: str, store: Any, quick: bool) -> None:
    rounds, count = (1, 5) if quick else (10, 200)

    def writes() -> tuple[float, ...]:
        threads_before, cpu_ns, each = other_python_threads(), time.process_time_ns(), []
        for _ in range(count):
            began = now_ns()
            store["m/other"] = b"value"
            each.append(now_ns() - began)
        cpu_ns = time.process_time_ns() - cpu_ns
        threads = (after - before for after, before in zip(other_python_threads(), threads_before, strict=True))
        return median(each), cpu_ns / count, *(one / count for one in threads)

    watched, alone = [], []
    for _ in range(rounds):
        with live_watch(store, "a/"), live_watch(store, "z/"):
            watched.append(writes())
        time.sleep(0.01)
        alone.append(writes())
    ours, theirs = ([median(column) for column in zip(*side, strict=True)] for side in (watched, alone))
    report(way, "an unrelated write", ours[0], theirs[0], None)
    report(way, "its processor time in this process", ours[1], theirs[1], None)
    print(
        f"{way:9} other Python threads, for each write: {ours[2] / 1e3:.1f} us and {ours[3]:.3f} wakeups; "
        f"without a watcher {theirs[2] / 1e3:.1f} us and {theirs[3]:.3f}"
    )


# ---------------------------------------------------------------------------------------------------------------- crowd


def catch_up() -> None:
    """Wait for the background thread to finish its queued work and any follow-up callbacks."""

    async def steps() -> None:
        for _ in range(4):
            await asyncio.sleep(0)

    background().run(steps)


def live_watch(store: Any, prefix: str) -> Any:
    changes = store.watch(prefix)
    catch_up()
    while changes._subscription.watchers is None:
        catch_up()
    return changes


def crowd(way: str, store: Any, quick: bool) -> None:
    sizes, rounds, count = ((5, 50), 1, 2) if quick else ((500, 5000), 3, 50)
    names = ("one more watcher", "one change", "closing one")
    found: dict[tuple[int, str], list[int]] = {(size, name): [] for size in sizes for name in names}
    prefixes, others = (f"inbox/{number:06}/" for number in itertools.count()), []
    for size in sizes * rounds:
        while len(others) > size:
            others.pop().close()
        version = store.snapshot().version
        others += [store.watch(next(prefixes), after=version) for _ in range(size - len(others))]
        while not all(changes._subscription.watchers for changes in others):
            time.sleep(0.01)
        for prefix in itertools.islice(prefixes, count):
            instants = [now_ns()]
            changes = live_watch(store, prefix)
            catch_up()
            instants.append(now_ns())
            store[prefix] = b""
            changes.next(LIMIT_S)
            instants.append(now_ns())
            changes.close()
            catch_up()
            instants.append(now_ns())
            for name, (began, ended) in zip(names, itertools.pairwise(instants), strict=True):
                found[size, name].append(ended - began)
    for changes in others:
        changes.close()
    for name in names:
        report(way, f"{name} in a crowd", median(found[sizes[1], name]), median(found[sizes[0], name]))


PARTS = {"unrelated": unrelated, "crowd": crowd, "delay": delay}  # `delay` is last: its settings watcher never stops
WAYS = ["member", "attached", "connected"]


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("parts", nargs="*", help=f"of {', '.join(PARTS)}; without one, all")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS)
    given = options.parse(parser, ways=["attached"])
    if unknown := set(given.parts) - PARTS.keys():
        parser.error(f"no such part: {', '.join(unknown)}")
    logging.disable(logging.WARNING)
    for way in given.ways:
        with opened(way) as store:
            for name, part in PARTS.items():
                if name in (given.parts or PARTS):
                    part(way, store, given.quick)


if __name__ == "__main__":
    main()
