"""Measures the benefits and costs of `reads="everywhere"`.

Each member runs in a separate process. Measurements are interleaved with their baselines. All parts run by default.
"""

import contextlib
import json
import logging
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import timeit
from pathlib import Path
from statistics import median
from typing import Any
lazy from collections.abc import Callable, Iterator

import options
from attached import report
from fence import interleaved

import tenure
from tenure._bench.processes import Remote, close_all
from tenure.engine._opening import free_addresses

QUICK = "--quick" in sys.argv
TURNS = 3 if QUICK else 101
READS, WRITES = 4000, 20  # operations per round
KEYS = 1000
LOAD_S = 0.2 if QUICK else 5.0
WRITERS, WRITES_A_SECOND = 4, 1000


class Worker:
    """A process that opens a shared store. The first worker to open a directory runs its member."""

    def __init__(self, directory: str, member_id: int, members: dict[int, str], reads: Any) -> None:
        logging.disable(logging.WARNING)
        group: dict[str, Any] = {"cluster": "bench", "member_id": member_id, "members": members}
        config = tenure.Config(reads=reads)
        self.store: Any = tenure.open(directory, shared=True, config=config, redis="127.0.0.1:0", **group)
        self.is_writing = False

    def fill(self) -> None:
        self.store.set_many({b"key:%d" % number: b"on" for number in range(KEYS)}, timeout=30)
        assert self.store.engine.leader == 1  # member 1 bootstraps the cluster

    def redis_port(self) -> str:
        return str(self.store.engine.redis_address.rpartition(":")[2])

    def quorum_reads(self) -> int:
        return int(self.store.engine.status().counters["reads"])

    def await_grant(self) -> None:
        while self.store.get("key:1") and not self.store.engine.status().grant_remaining_ns:
            time.sleep(0.005)

    def get_ns(self) -> float:
        """Time `get`, using the median of short batches to exclude rare round trips to the leader."""
        batches = timeit.repeat("get(b'key:1')", globals={"get": self.store.get}, number=200, repeat=READS // 200)
        return median(batches) * 1e9 / 200

    def read_for(self, seconds: float) -> int:
        """Read the keys round-robin at a steady rate, and return the number of reads."""
        count, end = 0, time.monotonic() + seconds
        while time.monotonic() < end:
            self.store.get(b"key:%d" % (count % KEYS))
            count += 1
            time.sleep(0.0002)
        return count

    def write_ns(self) -> float:
        return median(timeit.repeat(lambda: self.store.set("written", b"v"), number=1, repeat=WRITES)) * 1e9

    def write_times_s(self, count: int) -> list[float]:
        return timeit.repeat(lambda: self.store.set("written", b"v"), number=1, repeat=count)

    def keep_writing(self, is_on: bool) -> None:
        def write(name: int) -> None:
            due = time.monotonic()
            while self.is_writing:
                due += WRITERS / WRITES_A_SECOND
                self.store.increment(f"other:{name}")
                time.sleep(max(0, due - time.monotonic()))

        self.is_writing = is_on
        for name in range(WRITERS if is_on else 0):
            threading.Thread(target=write, args=(name,), daemon=True).start()

    def close(self) -> None:
        self.store.close(graceful=False)


@contextlib.contextmanager
def group(folder: Path, reads: str = "everywhere", machines: tuple[int, ...] = (1, 2, 3)) -> Iterator[list[Remote]]:
    """Start one worker per entry in `machines`. The first is the leader."""
    members, workers = free_addresses([1, 2, 3]), []
    try:
        for id in machines:
            workers.append(Remote(f"machine-{id}", Worker, str(folder / str(id)), id, members, reads))
            workers[-1].call("quorum_reads")
        workers[0].call("fill")
        yield workers
    finally:
        close_all(workers)


def compare(name: str, one: Callable[[], float], other: Callable[[], float], goal: float, turns: int = TURNS) -> None:
    ns = interleaved({"one": one, "other": other}, turns)
    report(name, ns["one"] / ns["other"], "times", goal, f"{ns['one']:.0f} ns against {ns['other']:.0f} ns")


def reads(folder: Path) -> None:
    """Compare `get` on a follower and on the leader."""
    with group(folder, machines=(1, 2, 3, 2, 1)) as (leader, follower, _, attached, writer):
        for load in ("", ", other keys written"):
            writer.call("keep_writing", bool(load))
            for name, worker in (("follower", follower), ("attached", attached)):
                worker.call("await_grant")
                compare(f"get, {name}{load}", lambda w=worker: w.call("get_ns"), lambda: leader.call("get_ns"), 1.3)
        before = follower.call("quorum_reads")
        count = attached.call("read_for", LOAD_S)
        report("of these, reads that ask", 100 * (follower.call("quorum_reads") - before) / count, "%", 1)
        writer.call("keep_writing", False)


def calls(folder: Path) -> None:
    """Compare other read methods with `get`, in a single-member group."""
    small = {"name": "Ada", "plan": "pro", "seats": 12, "trial": False}
    with tenure.open(folder) as store:
        store.json.set_many({"flag": True, "number": 1234, "object": small})
        names = {"store": store, "values": store.json, "loads": json.loads, "text": store["object"]}

        def timed(statement: str) -> Callable[[], float]:
            timer = timeit.Timer(statement, globals=names)
            return lambda: timer.timeit(READS) * 1e9 / READS

        for statement, goal in (
            ("'flag' in store", 1.1),
            ("store.ttl('flag')", 1.1),
            ("values.get('flag')", 1.5),
            ("values.get('number')", 1.5),
        ):
            compare(statement, timed(statement), timed("store.get('flag')"), goal)
        compare("an object, against json.loads", timed("values.get('object')"), timed("loads(text)"), 0.6)


def redis(folder: Path) -> None:
    """Compare Redis GET on a follower and on the leader, with 50 clients."""

    def get_ns(worker: Remote) -> float:
        count = "500" if QUICK else "30000"
        command = ["redis-benchmark", "-p", worker.call("redis_port"), "-n", count, "--csv", "get", "key:1"]
        return 1e9 / float(subprocess.check_output(command, text=True, stderr=subprocess.DEVNULL).split('"')[-14])

    if shutil.which("redis-benchmark") is None:
        print("redis-benchmark is not installed")
        return
    with group(folder) as (leader, follower, _):
        follower.call("await_grant")
        compare("Redis GET, follower", lambda: get_ns(follower), lambda: get_ns(leader), 1 / 0.9, min(TURNS, 9))


def writes(folder: Path) -> None:
    """Compare write latency with that of a `reads="lease"` group."""
    with group(folder / "plain", "lease") as (plain, _, _), group(folder / "grants") as (leader, *followers):

        def write_ns(readers: list[Remote]) -> float:
            for reader in readers:
                reader.call("await_grant")
            return float(leader.call("write_ns"))

        compare("write, nobody reads on followers", lambda: write_ns([]), lambda: plain.call("write_ns"), 1.0)
        compare("write, two followers hold grants", lambda: write_ns(followers), lambda: plain.call("write_ns"), 1.15)


def lost_holder(folder: Path) -> None:
    for name, how in (("killed", signal.SIGKILL), ("stopped", signal.SIGSTOP)):
        with group(folder / name) as (leader, holder, _):
            holder.call("await_grant")
            os.kill(holder.pid, how)
            *others, longest = sorted(leader.call("write_times_s", 50 if QUICK else 1000))
            os.kill(holder.pid, signal.SIGKILL)
        report(f"pause of writes, holder {name}", longest, "s", 0.4, f"the next longest write took {others[-1]:.3f} s")


def slow_holder(folder: Path) -> None:
    """Measure writes while a follower with a grant is paused for 45 of every 50 ms."""
    with group(folder) as (leader, holder, _):
        holder.call("await_grant")
        end, times = time.monotonic() + LOAD_S, []

        def hinder() -> None:
            while time.monotonic() < end:
                for how, seconds in ((signal.SIGSTOP, 0.045), (signal.SIGCONT, 0.005)):
                    os.kill(holder.pid, how)
                    time.sleep(seconds)

        (thread := threading.Thread(target=hinder)).start()
        while thread.is_alive():
            times += leader.call("write_times_s", 10)
    late = [one for one in times if one > 0.02]
    print(f"slow holder: {len(late)} of {len(times)} writes took more than 20 ms, together {sum(late):.2f} s")


PARTS = {part.__name__: part for part in (reads, calls, redis, writes, lost_holder, slow_holder)}

if __name__ == "__main__":
    parser = options.parser(__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    parts = parser.parse_args().parts
    if unknown := set(parts) - PARTS.keys():
        parser.error(f"there is no part {min(unknown)}; choose from {', '.join(PARTS)}")
    for name in parts or PARTS:
        with tempfile.TemporaryDirectory() as temporary:
            PARTS[name](Path(temporary))
