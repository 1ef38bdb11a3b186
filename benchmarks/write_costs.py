"""Measures what writes cost a large store: bytes written to disk, disk space, memory, and the restart after a crash.

One member with `fsync="never"` holds values of 1 kB in the temporary directory. Each workload runs in a new process:

- load: fills the store.
- overwrite: replaces 1,000 values with each call.
- increment: increments one counter.
- setbit: sets bits in a bitmap of 1 MB, which copies the bitmap each time.
- pipeline: sends pipelines of 50 `SET ... EX` commands, with random keys and small values.
- mset: sets 50 such keys with each `MSET`.
- zadd: changes the scores of 50 random members of a sorted set with each `ZADD`.

All but the first are measured over one whole period between snapshots. They then crash near the end of the next period,
which is the worst moment for a restart. The writer waits while a snapshot is being written, like any writer that is
slower than the disk, so the counts of bytes do not depend on the machine's load. Times are processor times. A
workload's peak memory includes its recovery from the previous workload's crash.
"""

import functools
import json
import logging
import os
import random
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import warnings
from pathlib import Path
lazy from collections.abc import Callable

import options

import tenure
from tenure._redis.codec import encode

BATCH_WORKLOADS = ("pipeline", "mset", "zadd")
WORKLOADS = ("load", "overwrite", "increment", "setbit", *BATCH_WORKLOADS)
VALUE = bytes(1000)
STEP_BYTES = 1000 * (len(b"key/000000/000") + len(VALUE))  # the keys and values of one step of load or overwrite
STEP_CALLS = 200  # the calls or batches in one step of any other workload
BATCH_WRITES = 50
SMALL_KEYS_PER_MEGABYTE = 1000  # the batches choose from a million keys or members in a store of 1 GB
TIMEOUT_S = 600


def process_number(file: str, name: str) -> int:
    return int(Path("/proc/self", file).read_text().split(f"{name}:")[1].split()[0])


def peak_memory_mb() -> float:
    return process_number("status", "VmHWM") * 1024 / 1e6


def batch_commands(workload: str, numbers: list[int]) -> list[tuple[bytes, ...]]:
    """Return the commands of one batch, which writes the keys or members with these numbers."""
    pairs = [(b"%s/%d" % (workload.encode(), number), b"%d" % random.getrandbits(20)) for number in numbers]
    if workload == "pipeline":
        return [(b"SET", key, value, b"EX", b"86400") for key, value in pairs]
    if workload == "mset":
        return [(b"MSET", *(argument for pair in pairs for argument in pair))]
    return [(b"ZADD", b"ranking", *(argument for member, score in pairs for argument in (score, member)))]


def resp_request(command: tuple[bytes, ...]) -> bytes:
    return b"*%d\r\n" % len(command) + b"".join(b"$%d\r\n%s\r\n" % (len(argument), argument) for argument in command)


class Member:
    """A store, and the measurements of the process that runs it."""

    def __init__(self, folder: Path, megabytes: int, snapshot_every: int) -> None:
        self.folder, self.megabytes, self.peak_disk_bytes = folder, megabytes, 0
        config = tenure.Config(fsync="never", call_timeout_s=TIMEOUT_S, snapshot_every=snapshot_every)
        self.store = tenure.open(folder, config=config, redis="127.0.0.1:0")
        self.store.get("visits")  # waits until the log is replayed

    def snapshots(self) -> int:
        return self.store.engine.status().counters["snapshots"]

    def wait_for_snapshot(self) -> None:
        count = self.snapshots()
        if any(self.folder.glob("snapnew*")):
            while self.snapshots() == count:
                time.sleep(0.02)

    def watch_disk(self) -> None:
        while True:
            try:
                used = sum(path.stat().st_blocks * 512 for path in self.folder.iterdir())
            except FileNotFoundError:
                continue
            self.peak_disk_bytes = max(self.peak_disk_bytes, used)
            time.sleep(0.03)

    def send_batches(self, workload: str) -> None:
        host, _, port = self.store.engine.redis_address.rpartition(":")
        numbers = range(self.megabytes * SMALL_KEYS_PER_MEGABYTE)
        with socket.create_connection((host, int(port)), TIMEOUT_S) as connection, connection.makefile("rb") as replies:
            for _ in range(STEP_CALLS):
                commands = batch_commands(workload, random.choices(numbers, k=BATCH_WRITES))
                connection.sendall(b"".join(map(resp_request, commands)))
                for _ in commands:
                    if not (reply := replies.readline()).startswith((b"+", b":")):
                        raise RuntimeError(f"unexpected reply: {reply!r}")

    def step(self, workload: str, number: int) -> None:
        if workload in BATCH_WORKLOADS:
            self.send_batches(workload)
        elif workload == "increment":
            for _ in range(STEP_CALLS):
                self.store.increment("visits")
        elif workload == "setbit":
            for bit in range(number * STEP_CALLS, (number + 1) * STEP_CALLS):
                self.store.engine.propose(encode((b"SETBIT", b"bitmap", b"%d" % bit, b"1")))
        else:
            batch = number if workload == "load" else number * 7919 % self.megabytes
            self.store.set_many({b"key/%06d/%03d" % (batch, i): VALUE for i in range(1000)})
        self.wait_for_snapshot()

    def start_afresh(self) -> None:
        """Take two snapshots, which removes the log of the previous workload."""
        for _ in range(2):
            self.store.set_many({"bitmap": bytes(1_000_000)})
            self.store.engine.take_snapshot(timeout=TIMEOUT_S)

    def measure(self, workload: str) -> dict[str, float]:
        if workload != "load":
            self.start_afresh()
        threading.Thread(target=self.watch_disk, daemon=True).start()
        written, taken, steps = process_number("io", "wchar"), self.snapshots(), 0
        while steps < self.megabytes if workload == "load" else self.snapshots() == taken:
            self.step(workload, steps)
            steps += 1
        written = process_number("io", "wchar") - written
        if workload != "load":
            for number in range(steps, steps + int(steps * 0.95) - 2):
                self.step(workload, number)
        if workload in BATCH_WORKLOADS:
            unit, count = "write", STEP_CALLS * BATCH_WRITES
        else:
            unit, count = ("call", STEP_CALLS) if workload in {"increment", "setbit"} else ("byte", STEP_BYTES)
        return {
            f"disk bytes for each {unit}": written / steps / count,
            "peak disk space, MB": self.peak_disk_bytes / 1e6,
            "peak memory, MB": peak_memory_mb(),
        }


def run_and_crash(workload: str, folder: str, megabytes: str, snapshot_every: str) -> None:
    warnings.simplefilter("ignore")
    logging.disable(logging.WARNING)
    random.seed(1)
    began_s = time.process_time()
    member = Member(Path(folder), int(megabytes), int(snapshot_every))
    if workload == "restart":
        found = {"restart, seconds": time.process_time() - began_s, "restart, peak memory, MB": peak_memory_mb()}
    else:
        found = member.measure(workload)
    print(json.dumps(found), flush=True)
    os._exit(0)


def run_child(python: str, arguments: list[object], workload: str) -> dict[str, float]:
    return json.loads(subprocess.check_output([python, __file__, "--child", workload, *map(str, arguments)]))


def report(workload: str, builds: list[Callable[[str], dict[str, float]]], restart_count: int) -> None:
    """Run a workload with each build, then restart the builds in alternating rounds, and print the medians."""
    results = [run(workload) for run in builds]
    if workload != "load":
        rounds = [[run("restart") for run in builds] for _ in range(restart_count)]
        for found, restarts in zip(results, zip(*rounds, strict=True), strict=True):
            found |= {name: statistics.median(one[name] for one in restarts) for name in restarts[0]}
    own, *others = results
    for name, value in own.items():
        beside = "".join(f"  beside {other[name]:12,.2f}  ratio {value / other[name]:.2f}" for other in others)
        print(f"{f'{workload}: {name}':42} {value:12,.2f}{beside}", flush=True)


def main() -> None:
    parser = options.parser(__doc__)
    parser.add_argument("--megabytes", type=int, default=1000, help="the size of the store")
    parser.add_argument("--workloads", nargs="*", choices=WORKLOADS[1:], default=WORKLOADS[1:], help="run after load")
    parser.add_argument("--snapshot-every", type=int, default=tenure.Config().snapshot_every)
    parser.add_argument("--restarts", type=int, default=5, help="how often to restart after each workload")
    parser.add_argument("--beside", metavar="PYTHON", help="also measure the tenure that this interpreter imports")
    given = options.parse(parser, megabytes=2, workloads=["setbit", *BATCH_WORKLOADS], snapshot_every=300, restarts=1)
    pythons = [sys.executable, *([given.beside] if given.beside else [])]
    with tempfile.TemporaryDirectory() as folder:
        builds = [
            functools.partial(run_child, python, [f"{folder}/{number}", given.megabytes, given.snapshot_every])
            for number, python in enumerate(pythons)
        ]
        for workload in ("load", *given.workloads):
            report(workload, builds, given.restarts)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--child"]:
        run_and_crash(*sys.argv[2:])
    main()
