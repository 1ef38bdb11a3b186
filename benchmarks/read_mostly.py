"""Measures reads under `read_mostly` over a connection, and what their leases cost writers and the leader.

Each group has one member, in a process of its own. The holders of leases are clients in one further process.
"""

import contextlib
import signal
import subprocess
import sys
import tempfile
import threading
import time
import timeit
from pathlib import Path
from statistics import median
lazy from collections.abc import Callable, Iterator

import options
import redis
from connect import MEMBER
from deployments import opened
from redis.cache import CacheConfig

import tenure
from tenure._observation.leased_prefixes import client_read_counts

HOLDERS = """
import sys, time, tenure
stores = [tenure.connect(sys.argv[1], read_mostly=[sys.argv[2]]) for _ in range(int(sys.argv[3]))]
while True:
    for store in stores:
        store.get_many([f"{sys.argv[2]}{number}" for number in range(8)])
    print(min(store._groups.backends[0].leases.read_counts()[0] for store in stores), flush=True)
    time.sleep(0.5)
"""
KEYS = [f"flags/{number}" for number in range(8)]


@contextlib.contextmanager
def member() -> Iterator[tuple[str, int]]:
    """Yield the address and the process id of a store with one group."""
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen([sys.executable, "-c", MEMBER, folder], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as run,
    ):
        assert run.stdout is not None
        yield run.stdout.readline().decode().strip(), run.pid


@contextlib.contextmanager
def holders(address: str, prefix: str, count: int) -> Iterator[subprocess.Popen[bytes]]:
    """Run clients that keep reading `prefix`, and yield their process once all of them have had a hit."""
    command = [sys.executable, "-c", HOLDERS, address, prefix, str(count)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        while not int(process.stdout.readline()):
            pass
        try:
            yield process
        finally:
            process.kill()


def compare(name: str, ours: Callable[[], object], reference: Callable[[], object], goal: float, rounds: int) -> None:
    pairs = [
        [min(timeit.repeat(call, number=500, repeat=3)) / 500 for call in (ours, reference)] for _ in range(rounds)
    ]
    our_ns, their_ns = (median(column) * 1e9 for column in zip(*pairs, strict=True))
    print(f"{name:52} {our_ns / their_ns:5.3f} times  goal {goal:3.1f}  {our_ns:.0f} ns against {their_ns:.0f} ns")


def compare_hits(address: str, where: str, embedded: tenure.KeyValue, rounds: int) -> None:
    with tenure.connect(address, read_mostly=["flags/"]) as store:
        for one in (store, embedded):
            one.set_many(dict.fromkeys(KEYS, b"on"))
        while not client_read_counts(store._groups.backends)[0]:
            store.get_many(KEYS)
            time.sleep(0.05)
        key = KEYS[0]
        compare(f"get, {where}, against embedded", lambda: store.get(key), lambda: embedded.get(key), 1.5, rounds)
        many = lambda: store.get_many(KEYS), lambda: embedded.get_many(KEYS)
        compare(f"get_many, {where}, against embedded", *many, 2, rounds)
        if "+" not in address:
            with redis.Redis.from_url(f"redis://{address}", protocol=3, cache_config=CacheConfig()) as other:
                compare("get, against redis-py's cache", lambda: store.get(key), lambda: other.get(key), 0.5, rounds)


def time_first_writes(address: str, where: str, count: int, goal_s: float) -> None:
    with tenure.connect(address) as store:
        for state, number in (("alive", signal.SIGCONT), ("stopped", signal.SIGSTOP), ("killed", signal.SIGKILL)):
            with holders(address, prefix := f"{state}/", count) as process:
                process.send_signal(number)
                began = time.perf_counter()
                store.set_many({f"{prefix}{number}": b"new" for number in range(8)})
                name = f"first write, {where}, {count} holders {state}"
                print(f"{name:52} {time.perf_counter() - began:5.2f} s      goal {goal_s}")


def measure_leader(address: str, pid: int, count: int, seconds: float) -> None:
    def used_s() -> float:
        return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9

    with holders(address, "many/", count):
        before = used_s()
        time.sleep(seconds)
        name = f"the leader, with {count} holders"
        print(f"{name:52} {(used_s() - before) / seconds:5.2f} cores  goal 0.1")


def measure_shares(address: str, seconds: float) -> None:
    """Read three prefixes a hundred times a second, while each is written at its own interval."""
    until = time.monotonic() + seconds

    def write(store: tenure.Store, interval_s: int) -> None:
        due = time.monotonic()
        while due < until:
            time.sleep(max(0, due - time.monotonic()))
            store.increment(f"every {interval_s}/key")
            due += interval_s

    with contextlib.ExitStack() as stack:
        readers = {
            interval_s: stack.enter_context(tenure.connect(address, read_mostly=[f"every {interval_s}/"]))
            for interval_s in (1, 10, 60)
        }
        writers = [threading.Thread(target=write, args=(store, interval_s)) for interval_s, store in readers.items()]
        for writer in writers:
            writer.start()
        while time.monotonic() < until:
            for interval_s, store in readers.items():
                store.get(f"every {interval_s}/key")
            time.sleep(0.01)
        for writer, (interval_s, store) in zip(writers, readers.items(), strict=True):
            writer.join()
            hits, misses = client_read_counts(store._groups.backends)
            print(f"{f'hits, with a write every {interval_s} s':52} {hits / (hits + misses):5.0%}")


if __name__ == "__main__":
    rounds, count, seconds = (1, 1, 0.1) if options.is_quick(__doc__) else (21, 100, 120)
    with opened("connect-groups") as groups, opened("groups") as embedded:
        address = "+".join(backend.addresses for backend in groups._groups.backends)
        compare_hits(address, "three groups", embedded, rounds)
        time_first_writes(address, "three groups", count, 1.5)
    with member() as (address, pid), tempfile.TemporaryDirectory() as folder, tenure.open(folder) as embedded:
        compare_hits(address, "one group", embedded, rounds)
        time_first_writes(address, "one group", count, 0.6)
        measure_leader(address, pid, 2 * count, seconds / 20)
        measure_shares(address, seconds)
