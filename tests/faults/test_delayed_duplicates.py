"""Proxies delay duplicates of writes and deliver them out of order, while the leader is killed."""

import contextlib
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any
lazy from collections.abc import Callable
lazy from pathlib import Path

from tests.faults.checks import wrong_with
from tests.faults.timing import SHORT_PROMISE
from tests.harness.process_cluster import ProcessCluster
from tests.harness.resp_proxy import RespProxy
from tests.harness.waiting import HANG_S, wait_until

import tenure
from tenure.errors import OutcomeUnknown, Refused, Timeout
from tenure.sim.history import Operation

CLIENTS = 4
KEPT_SHARE = 0.4


class Client:
    """A client with its own key and a proxy for each member."""

    def __init__(self, name: str, ports: list[int], seed: str) -> None:
        self.name, self.ports = name, ports
        self.source = random.Random(seed)
        self.history: list[Operation] = []
        self.late: list[tuple[RespProxy, list[bytes]]] = []
        self.delivered = 0

    def run(self, over: threading.Event) -> None:
        with contextlib.ExitStack() as stack:
            relays = [stack.enter_context(RespProxy(port)) for port in self.ports]
            for relay in relays:
                relay.keeps = lambda: self.source.random() < KEPT_SHARE
            while not over.is_set():
                self.source.shuffle(relays)
                # Use a new session, because a later write in the same one would invalidate the duplicates.
                with tenure.connect([relay.address for relay in relays], timeout=HANG_S) as store:
                    self.write(store)
                    self.deliver_some(relays)
                    self.ask("get", None, lambda store=store: (store.get(self.name) or b"").decode() or None)

    def write(self, store: tenure.KeyValue) -> None:
        value = str(len(self.history))
        if self.source.random() < 0.5:
            self.ask("del", None, lambda: store.delete(self.name))
        else:
            self.ask("cas", (None, value), lambda: store.set_if_absent(self.name, value.encode()))

    def ask(self, op: Any, value: Any, call: Callable[[], Any]) -> None:
        call_ns = time.monotonic_ns()
        try:
            out = call()
        except OutcomeUnknown:
            self.history.append(Operation(self.name, op, self.name, value, None, call_ns, None, "unknown"))
        except Refused, Timeout:
            self.history.append(Operation(self.name, op, self.name, value, None, call_ns, None, "fail"))
        else:
            self.history.append(Operation(self.name, op, self.name, value, out, call_ns, time.monotonic_ns(), "ok"))

    def deliver_some(self, relays: list[RespProxy]) -> None:
        for relay in relays:
            while not relay.kept.empty():
                self.late.append((relay, relay.kept.get()))
        self.source.shuffle(self.late)
        while len(self.late) > 3:
            relay, command = self.late.pop()
            with contextlib.suppress(OSError, EOFError):  # its member was killed
                relay.deliver(command)
                self.delivered += 1


def test_delayed_duplicate_writes_preserve_linearizability(tmp_path: Path, seed: int, long: bool) -> None:
    """A write must not take effect twice, or after the caller was told that nothing changed."""
    copies = 1000 if long else 60
    over = threading.Event()
    with ProcessCluster(tmp_path, config=SHORT_PROMISE) as cluster, ThreadPoolExecutor(CLIENTS) as pool:
        ports = list(cluster.redis_ports.values())
        clients = [Client(f"k{number}", ports, f"{seed}.{number}") for number in range(CLIENTS)]
        running = [pool.submit(client.run, over) for client in clients]

        def wait_for_copies(count: int) -> None:
            wait_until(
                lambda: sum(client.delivered for client in clients) >= count,
                f"{count} late copies",
                timeout_s=3 * HANG_S,
            )

        try:
            wait_for_copies(copies)
            cluster.kill(cluster.leader_id())
            cluster.elect()
            wait_for_copies(2 * copies)
        finally:
            over.set()
            for one in running:
                one.result()
    assert wrong_with([operation for client in clients for operation in client.history]) is None
