"""Measures how long other workers stall when a worker or the keeper process exits. Used by `failover.py`.

Three members have one worker each, and member 1 is shared, with `keeper=True`. Workers write and read every 5 ms,
and report the longest gap between replies.
"""

import contextlib
import os
import random
import signal
import threading
import time
from typing import Any
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

import tenure
from tenure._bench.processes import Remote
from tenure.engine._network.ports import reserved_ports

GOALS = {  # milliseconds, with an election timeout of 1 s
    "worker killed": {"p50": 100.0},
    "worker exits": {"p50": 100.0},
    "lock of a killed worker": {"p50": 250.0},
    "leading keeper killed": {"p50": 1200.0},
}
LIMIT_S = 20.0


class Worker:
    """A service's worker process, run in a `Remote`."""

    def __init__(self, directory: str, member_id: int, members: dict[int, str]) -> None:
        sharing: dict[str, Any] = {"shared": True, "keeper": True} if member_id == 1 else {}
        self.store = tenure.open(directory, cluster="pauses", member_id=member_id, members=members, **sharing)
        self._held = contextlib.ExitStack()
        self._is_done = threading.Event()
        self._longest_s = 0.0

    def holder_pid(self) -> int:
        return self.store.holder_pid

    def leader(self) -> int:
        self.store.set("key", b"1", timeout=LIMIT_S)
        return self.store.engine.wait_for_leader()

    def hand_over(self) -> None:
        with contextlib.suppress(tenure.TenureError):  # the caller verifies the transfer
            self.store.engine.transfer_leadership(1)

    def begin_probing(self) -> None:
        self._is_done.clear()
        self._prober = threading.Thread(target=self._probe, daemon=True)
        self._prober.start()

    def _probe(self) -> None:
        self._longest_s, answered_s = 0.0, time.monotonic()
        while True:
            is_last = self._is_done.wait(0.005)
            with contextlib.suppress(tenure.TenureError):
                self.store.set("key", b"1")
                self.store.get("key")
                self._longest_s, answered_s = max(self._longest_s, time.monotonic() - answered_s), time.monotonic()
                if is_last:
                    return

    def longest_pause_ms(self) -> float:
        self._is_done.set()
        self._prober.join()
        return self._longest_s * 1000

    def hold(self) -> None:
        self._held.enter_context(self.store.lock("job", release_on_death=True))

    def await_lock(self) -> float:
        with self.store.lock("job", timeout=LIMIT_S):
            return time.monotonic()

    def close(self) -> None:
        self.store.close()


class Service:
    """A service on three simulated machines."""

    def __init__(self, directory: Path, members: dict[int, str], stack: contextlib.ExitStack) -> None:
        self._directory, self._members, self._stack = directory, members, stack
        stack.callback(self._end_keeper)
        self._keeper = 0
        self.first = self.start(1)
        self._keeper = self.first.call("holder_pid")
        self.workers = {id: self.start(id) for id in members}

    def start(self, id: int) -> Remote:
        worker = Remote(f"worker-{id}", Worker, str(self._directory / str(id)), id, self._members)
        self._stack.callback(worker.close)
        return worker

    def _end_keeper(self) -> None:
        """Kill the keeper, which would otherwise keep waiting for new workers."""
        if self._keeper:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._keeper, signal.SIGKILL)

    def lead_from_first_machine(self) -> None:
        deadline = time.monotonic() + LIMIT_S
        while (leader := max(worker.call("leader") for worker in self.workers.values())) != 1:
            if time.monotonic() > deadline:
                raise TimeoutError("member 1 does not take over")
            self.workers[leader].call("hand_over")

    def pause_ms(self, event: Callable[[], object], ids: tuple[int, ...] = (1, 3)) -> float:
        self.lead_from_first_machine()
        for id in ids:
            self.workers[id].call("begin_probing")
        time.sleep(random.uniform(0.2, 0.3))
        event()
        time.sleep(0.2)
        return max(self.workers[id].call("longest_pause_ms") for id in ids)

    def turn(self) -> Iterator[tuple[str, float]]:
        """Run each scenario once. The first round kills the worker that started the keeper."""
        yield "worker killed", self.pause_ms(lambda: os.kill(self.first.pid, signal.SIGKILL))
        leaving = self.start(1)
        leaving.call("leader")
        yield "worker exits", self.pause_ms(leaving.hang_up)
        dying = self.start(1)
        dying.call("hold")
        self.workers[2].send("await_lock")
        time.sleep(0.2)
        killed_s = time.monotonic()
        os.kill(dying.pid, signal.SIGKILL)
        yield "lock of a killed worker", (self.workers[2].result() - killed_s) * 1000
        yield "leading keeper killed", self.pause_ms(self._end_keeper, ids=(3,))
        self.first = self.start(1)
        self._keeper = self.first.call("holder_pid")


def measure(turns: int, directory: Path) -> dict[str, list[dict[str, float]]]:
    """Run each scenario `turns` times. The result has the same format as in `failover.measure`."""
    found: dict[str, list[dict[str, float]]] = {kind: [] for kind in GOALS}
    with reserved_ports(3) as ports, contextlib.ExitStack() as stack:
        service = Service(directory, {id: f"127.0.0.1:{port}" for id, port in enumerate(ports, 1)}, stack)
        for _ in range(turns):
            for kind, pause_ms in service.turn():
                found[kind].append({"pause_ms": pause_ms})
    return found
