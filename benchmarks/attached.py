"""Compares a process attached to a shared store with a process that runs the member itself.

Every store has the same 100,000 keys. Measurements alternate between a shared and an unshared store. All parts run
by default.
"""

import asyncio
import compileall
import contextlib
import logging
import multiprocessing
import os
import signal
import sys
import tempfile
import time
from pathlib import Path
from statistics import median
from typing import Any
lazy from collections.abc import Callable, Iterator

import options
from fence import interleaved

import tenure
from tenure._bench.timing import call_ns
from tenure.engine._network.ports import reserved_ports
from tenure.engine._opening import free_addresses

QUICK = "--quick" in sys.argv  # read at import time, since spawned processes need the same keys
KEYS = [b"key:%06d" % number for number in range(13_000 if QUICK else 100_000)]
BATCH = 1000 if QUICK else 200
TURNS = 3 if QUICK else 201
READS, WRITES = 4000, 16  # operations per round
KILLS = 1 if QUICK else 7
TIMEOUT_S = 30.0
REVOKED_AFTER_S = 0.15


def report(name: str, value: float, unit: str, goal: float, detail: str = "") -> None:
    print(f"{name:36} {value:7.3f} {unit:5} goal {goal:5.2f}  {'met   ' if value <= goal else 'MISSED'}  {detail}")


def report_times(name: str, times: list[float], goal: float) -> None:
    report(name, median(times), "s", goal, f"{min(times):.3f} to {max(times):.3f}")


def serve(directory: Path, ready: Any, reads: bool, arguments: dict[str, Any]) -> None:
    logging.disable(logging.WARNING)  # silence warnings about peers that have not started yet
    store = tenure.open(directory, shared=True, **arguments)
    ready.send(None)
    end = time.monotonic() + 10 * TIMEOUT_S
    while reads and time.monotonic() < end:
        store.get_many(KEYS)
    time.sleep(max(0, end - time.monotonic()))


@contextlib.contextmanager
def other_process(directory: Path, *, reads: bool = False, **arguments: Any) -> Iterator[int]:
    """Open the shared store in a new process and yield its pid."""
    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=serve, args=(directory, theirs, reads, arguments))
    process.start()
    theirs.close()
    try:
        ours.recv()
        assert process.pid is not None
        yield process.pid
    finally:
        process.kill()
        process.join()


def fill(store: Any, after_each: Callable[[], object] = lambda: None) -> None:
    for first in range(0, len(KEYS), BATCH):
        store.set_many(dict.fromkeys(KEYS[first : first + BATCH], os.urandom(100)), timeout=TIMEOUT_S)
        after_each()


def in_turns(name: str, attached_ns: Callable[[], float], own_ns: Callable[[], float], goal: float) -> None:
    ns = interleaved({"attached": attached_ns, "own": own_ns}, TURNS)
    report(name, ns["attached"] / ns["own"], "times", goal, f"{ns['attached']:.0f} ns against {ns['own']:.0f} ns")


def compare(name: str, attached: Callable[[], object], own: Callable[[], object], count: int, goal: float) -> None:
    in_turns(name, lambda: call_ns(attached, count), lambda: call_ns(own, count), goal)


def pause_s(store: Any, pid: int) -> float:
    """Measure the time from killing a process until a write and a read have succeeded."""
    begin = time.monotonic()
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    store.set("after", b"1", timeout=TIMEOUT_S)
    assert store.get(KEYS[-1], timeout=TIMEOUT_S)
    return time.monotonic() - begin


def compare_awaited_writes(store: Any, own: Any) -> None:
    async def write_ns(one: Any) -> float:
        begin = time.perf_counter_ns()
        for _ in range(WRITES):
            await one.aio.set(KEYS[0], b"v")
        return (time.perf_counter_ns() - begin) / WRITES

    with asyncio.Runner() as loop:
        in_turns("await kv.aio.set", lambda: loop.run(write_ns(store)), lambda: loop.run(write_ns(own)), 1.3)


def calls(folder: Path) -> None:
    key = KEYS[12_345]
    with (
        other_process(folder / "shared"),
        tenure.open(folder / "shared", shared=True) as store,
        tenure.open(folder / "own") as own,
    ):
        fill(store)
        fill(own)
        compare("kv.get", lambda: store.get(key), lambda: own.get(key), READS, 1.1)
        reader = store._backend.lease_source[1].reader
        fence, get = reader.try_lease_read, reader.get
        own_fence, own_get = own.engine.try_lease_read, own.engine.state_machine.get
        compare("lease check plus get", lambda: fence() and get(key), lambda: own_fence() and own_get(key), READS, 1.1)
        compare("kv.set", lambda: store.set(key, b"v"), lambda: own.set(key, b"v"), WRITES, 1.3)
        compare_awaited_writes(store, own)


def bounded_age(folder: Path) -> None:
    """Compare `max_age` reads with lease reads in the leader's process."""
    key, members = KEYS[12_345], free_addresses([1, 2, 3])
    group = {"cluster": "bench", "members": members}
    with (
        tenure.open(folder / "1", member_id=1, **group) as leader,
        tenure.open(folder / "2", member_id=2, **group) as follower,
        other_process(folder / "3", member_id=3, **group),
        tenure.open(folder / "3", shared=True) as attached,
    ):
        fill(leader)
        assert leader.engine.leader == 1  # member 1 bootstraps the cluster

        def plain_read() -> object:
            return leader.get(key)

        compare("max_age, follower", lambda: follower.get(key, max_age=0.5), plain_read, READS, 1.3)
        compare("max_age, attached to a follower", lambda: attached.get(key, max_age=0.5), plain_read, READS, 1.3)


def reopen(folder: Path) -> None:
    times = []
    with tenure.open(folder) as store:
        fill(store)
    for _ in range(KILLS):
        begin = time.monotonic()
        with tenure.open(folder) as store:
            times.append(time.monotonic() - begin)
            store.increment("starts")
    report_times("tenure.open, group of one", times, 0.1)


def takeover(folder: Path) -> None:
    times = []
    with tenure.open(folder) as store:
        fill(store)
    for _ in range(KILLS):
        with other_process(folder) as pid, tenure.open(folder, shared=True) as store:
            times.append(pause_s(store, pid))
    report_times("holder killed, group of one", times, 0.5)


def failover_s(folder: Path, *, on_leader: bool) -> float:
    """Kill the leader and return the outage seen on its machine, or on a follower's."""
    with contextlib.ExitStack() as stack:
        ports = stack.enter_context(reserved_ports(3))
        members = {id: f"127.0.0.1:{port}" for id, port in enumerate(ports, 1)}
        pids = {
            id: stack.enter_context(other_process(folder / str(id), cluster="bench", member_id=id, members=members))
            for id in members
        }
        with tenure.open(folder / "1", shared=True) as store:
            fill(store)
            leader = store.engine.wait_for_leader()
        with tenure.open(folder / str(leader if on_leader else leader % 3 + 1), shared=True) as store:
            return pause_s(store, pids[leader])


def failover(folder: Path) -> None:
    usual = [failover_s(folder / f"follower-{turn}", on_leader=False) for turn in range(KILLS)]
    here = [failover_s(folder / f"leader-{turn}", on_leader=True) for turn in range(KILLS)]
    print(f"{'leader killed, on a follower':36} {median(usual):7.3f} s     {min(usual):.3f} to {max(usual):.3f}")
    report_times("holder killed, leader of three", here, max(usual))  # election timeouts are random


def stopped_reader(folder: Path) -> None:
    def shared_mib() -> float:
        return int(Path("/proc/self/status").read_text().partition("RssShmem:")[2].split()[0]) / 1024

    store: Any = tenure.open(folder / "stopped", shared=True)
    with store:
        fill(store)
        exporter = store._backend.link()._holder.tenant.exporter
        sizes, before_ms = [shared_mib()], store.engine.status().counters["longest_pass_ns"] / 1e6
        with other_process(folder / "stopped", reads=True) as pid:
            for _ in range(100):  # retry until SIGSTOP arrives while the reader has a version pinned
                time.sleep(0.05)
                os.kill(pid, signal.SIGSTOP)
                fill(store, lambda: sizes.append(shared_mib()))
                time.sleep(REVOKED_AFTER_S)
                store.set(KEYS[0], b"v")
                if exporter.revoked:
                    break
                os.kill(pid, signal.SIGCONT)
            assert exporter.revoked
            for _ in range(6):
                fill(store, lambda: sizes.append(shared_mib()))
        longest_ms = store.engine.status().counters["longest_pass_ns"] / 1e6
    report("stopped reader, more memory", max(sizes) - sizes[0], "MiB", 64)
    report("stopped reader, longest pass", longest_ms, "ms", 5, f"{before_ms:.2f} ms before the reader came")


PARTS = {part.__name__: part for part in (stopped_reader, calls, bounded_age, reopen, takeover, failover)}

if __name__ == "__main__":
    parser = options.parser(__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    parts = parser.parse_args().parts
    if unknown := set(parts) - PARTS.keys():
        parser.error(f"there is no part {min(unknown)}; choose from {', '.join(PARTS)}")
    logging.disable(logging.WARNING)
    compileall.compile_dir(Path(tenure.__file__).parent, quiet=1)  # precompile bytecode, as pip does
    for name in parts or PARTS:
        print(f"{name}; time.monotonic_ns() takes {call_ns(time.monotonic_ns, 400_000):.0f} ns now")
        with tempfile.TemporaryDirectory() as temporary:
            PARTS[name](Path(temporary))
