"""What an attached process pays, compared with a member in its own process. Run `python benchmarks/attached.py`.

A reader is stopped in the middle of a read while the member writes. Reads and writes are timed in turns against a store
that is not shared, with the same 100,000 keys. Then the holder is killed, alone and as the leader of three.
`max_age.py` measures reads on followers.
"""

from __future__ import annotations

import contextlib
import logging
import multiprocessing
import os
import signal
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from fence import interleaved

import tenure
from tenure._bench.timing import call_ns
from tenure.coordinator.member_store import free_addresses

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

KEYS = [b"key:%06d" % number for number in range(100_000)]
BATCH = 200
PATIENCE_S = 30.0


def report(name: str, value: float, unit: str, goal: float, detail: str = "") -> None:
    print(f"{name:36} {value:7.2f} {unit:5} goal {goal:5.2f}  {'met   ' if value <= goal else 'MISSED'}  {detail}")


def serve(directory: Path, ready: Any, reads: bool, arguments: dict[str, Any]) -> None:
    logging.disable(logging.WARNING)  # members that wait for each other
    store = tenure.open(directory, shared=True, **arguments)
    ready.send(None)
    end = time.monotonic() + 10 * PATIENCE_S
    while reads and time.monotonic() < end:
        store.get_many(KEYS)
    time.sleep(max(0, end - time.monotonic()))


@contextlib.contextmanager
def other_process(directory: Path, *, reads: bool = False, **arguments: Any) -> Iterator[int]:
    """The id of a process that has opened the shared store."""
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
        store.set_many(dict.fromkeys(KEYS[first : first + BATCH], os.urandom(100)), timeout=PATIENCE_S)
        after_each()


def compare(name: str, attached: Callable[[], object], own: Callable[[], object], count: int, goal: float) -> None:
    ns = interleaved({"attached": lambda: call_ns(attached, count), "own": lambda: call_ns(own, count)}, 101)
    report(name, ns["attached"] / ns["own"], "times", goal, f"{ns['attached']:.0f} ns against {ns['own']:.0f} ns")


def pause_s(store: Any, pid: int) -> float:
    """From killing a process until a write and a read have succeeded."""
    begin = time.monotonic()
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    store.set("after", b"1", timeout=PATIENCE_S)
    assert store.get(KEYS[-1], timeout=PATIENCE_S)
    return time.monotonic() - begin


def calls(store: Any, own: Any) -> None:
    key = KEYS[12_345]
    compare("kv.get", lambda: store.get(key), lambda: own.get(key), 4000, 1.1)
    reader = store._backend.lease_source[1].reader
    fence, get = reader.try_lease_read, reader.get
    own_fence, own_get = own.engine.try_lease_read, own.engine.state_machine.get
    compare("lease check plus get", lambda: fence() and get(key), lambda: own_fence() and own_get(key), 4000, 1.1)
    compare("kv.set", lambda: store.set(key, b"v"), lambda: own.set(key, b"v"), 16, 1.3)


def group_of_one(folder: Path) -> None:
    with other_process(folder / "one") as pid, tenure.open(folder / "one", shared=True) as store:
        fill(store)
        with tenure.open(folder / "own") as own:
            fill(own)
            calls(store, own)
        report("holder killed, group of one", pause_s(store, pid), "s", 0.5)


def failover_s(folder: Path, *, on_leader: bool) -> float:
    """The pause for a process on the leader's machine, or on a follower's while the leader stays away."""
    members = free_addresses([1, 2, 3])
    with contextlib.ExitStack() as stack:
        pids = {
            id: stack.enter_context(other_process(folder / str(id), cluster="bench", member_id=id, members=members))
            for id in members
        }
        with tenure.open(folder / "1", shared=True) as store:
            fill(store)
            leader = store.engine.wait_for_leader()
        with tenure.open(folder / str(leader if on_leader else leader % 3 + 1), shared=True) as store:
            return pause_s(store, pids[leader])


def stopped_reader(folder: Path) -> None:
    def shared_mib() -> float:
        return int(Path("/proc/self/status").read_text().partition("RssShmem:")[2].split()[0]) / 1024

    store: Any = tenure.open(folder / "stopped", shared=True)
    with store:
        fill(store)
        exporter = store._backend.link()._holder._exporter
        sizes, before_ms = [shared_mib()], store.engine.status().counters["longest_pass_ns"] / 1e6
        with other_process(folder / "stopped", reads=True) as pid:
            for _ in range(20):  # until it was stopped under a pin
                time.sleep(0.05)
                os.kill(pid, signal.SIGSTOP)
                fill(store, lambda: sizes.append(shared_mib()))
                if exporter.revoked:
                    break
                os.kill(pid, signal.SIGCONT)
            assert exporter.revoked
            for _ in range(6):
                fill(store, lambda: sizes.append(shared_mib()))
        longest_ms = store.engine.status().counters["longest_pass_ns"] / 1e6
    report("stopped reader, more memory", max(sizes) - sizes[0], "MiB", 64)
    report("stopped reader, longest pass", longest_ms, "ms", 5, f"{before_ms:.2f} ms before the reader came")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        stopped_reader(folder)
        group_of_one(folder)
        usual_s = failover_s(folder / "follower", on_leader=False)
        here_s = failover_s(folder / "leader", on_leader=True)
        report(
            "holder killed, leader of three", here_s, "s", usual_s, "one failover each; election timeouts are random"
        )


if __name__ == "__main__":
    main()
