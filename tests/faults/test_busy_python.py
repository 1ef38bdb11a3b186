"""Python code in a member's process holds the GIL for seconds, then creates garbage. Consensus does not wait for it."""

from __future__ import annotations

import contextlib
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any

import pytest
from tests.faults.clients import Book, Connection
from tests.faults.cluster import Cluster, judge
from tests.harness.speed import fast_enough, took_less

pytestmark = pytest.mark.alone  # it asserts timing

TIMEOUT_S = 1.0
HOLD_S = 5.0  # several leases
GARBAGE_S = 3.0
PROBE_EVERY_S = 0.01
PROBE_P99_S = 0.005
NEEDS_GIL = pytest.mark.skipif(
    not getattr(sys, "_is_gil_enabled", lambda: True)(), reason="this interpreter has no GIL to hold"
)
LAPSES = ("lapses_deadline", "lapses_withdrawn", "elections_won")


def numbers(cluster: Cluster) -> dict[int, dict[str, Any]]:
    found = {}
    for id in cluster.members:
        status = cluster.status(id)
        assert status is not None
        found[id] = {
            "term": status["term"],
            "leader": status["leader"],
            **{name: status["counters"][name] for name in LAPSES},
        }
    return found


GET = b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n", b"$5\r\nvalue\r\n"
PING = b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"


class Probe:
    """Sends a Redis command every 10 ms while the block runs, and records each latency."""

    def __init__(self, address: str, command: tuple[bytes, bytes]) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=20.0)
        self.request, self.expected = command
        self.spent_s: list[float] = []
        self.wrong: list[bytes] = []
        self.over = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    def ask(self) -> None:
        began = time.monotonic()
        self.socket.sendall(self.request)
        reply = b""
        while len(reply) < len(self.expected):
            piece = self.socket.recv(4096)
            if not piece:
                break
            reply += piece
        self.spent_s.append(time.monotonic() - began)
        if reply != self.expected:
            self.wrong.append(reply)
            self.over.set()

    def run(self) -> None:
        due = time.monotonic()
        while not self.over.is_set():
            self.ask()
            due += PROBE_EVERY_S
            self.over.wait(max(0.0, due - time.monotonic()))

    def __enter__(self) -> Probe:
        self.ask()  # warm up the connection and the code path
        self.spent_s.clear()
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.over.set()
        self.thread.join(30.0)
        self.socket.close()

    def p99_s(self) -> float:
        ordered = sorted(self.spent_s)
        return ordered[len(ordered) * 99 // 100]

    def check(self, least: int, control: Probe) -> None:
        """Check that the p99 is below 5 ms or, on a slow machine, not far above that of `control`.

        `control` probes a member whose interpreter is idle. Other load on the machine delays both.
        """
        ordered = sorted(self.spent_s)
        p99 = self.p99_s()
        print(
            f"{len(ordered)} GET, p50 {ordered[len(ordered) // 2] * 1e3:.2f} ms, p99 {p99 * 1e3:.2f} ms, "
            f"slowest {ordered[-1] * 1e3:.2f} ms; p99 of {len(control.spent_s)} PING at an idle member "
            f"{control.p99_s() * 1e3:.2f} ms"
        )
        assert not self.wrong
        assert not control.wrong
        fast_enough(len(ordered) >= least, "too few reads were answered")
        took_less(p99, max(PROBE_P99_S, 2 * control.p99_s()))


@contextlib.contextmanager
def busy_python(cluster: Cluster, id: int, **request: Any):
    """A request that keeps the member's interpreter busy, asked from a thread."""
    connection = Connection(cluster.port(id), 60.0)
    answers: list[dict[str, Any]] = []
    thread = threading.Thread(target=lambda: answers.append(connection.ask(60.0, **request)), daemon=True)
    thread.start()
    time.sleep(0.2)
    try:
        yield
    finally:
        thread.join(60.0)
        connection.close()
    assert answers, "no answer"
    assert answers[0]["status"] == "ok", answers


@pytest.mark.figures
@NEEDS_GIL
def test_a_held_gil_costs_the_leader_nothing(tmp_path: Path, book: Book, seed: int) -> None:
    """Fails when heartbeats, promises, the lease or a GET wait for the GIL: a lapse is counted, or the p99 grows."""
    with Cluster(tmp_path, seed=seed, election_timeout_s=TIMEOUT_S) as cluster:
        leader = cluster.leader()
        with contextlib.closing(Connection(cluster.port(leader))) as connection:
            assert book.run(connection, "writer", "set", "key", "value")["status"] == "ok"
        before = numbers(cluster)
        address = cluster.status(leader)["redis"]
        idle = cluster.status(next(id for id in cluster.members if id != leader))["redis"]
        probe, stormy = (Probe(address, GET) for _ in range(2))
        control, stormy_control = (Probe(idle, PING) for _ in range(2))
        with control, probe, busy_python(cluster, leader, op="hold_gil", seconds=HOLD_S):
            began = time.monotonic()
            with contextlib.closing(Connection(cluster.port(leader))) as connection:
                connection.ask(60.0, op="status")  # no request is served before the GIL is free
            held_s = time.monotonic() - began
        assert held_s > HOLD_S - 1.0, f"the GIL was not held: an answer came after {held_s:.2f} s"
        assert numbers(cluster) == before
        with stormy_control, stormy, busy_python(cluster, leader, op="garbage", seconds=GARBAGE_S):
            pass
        assert numbers(cluster) == before
        probe.check(least=round(0.7 * HOLD_S / PROBE_EVERY_S), control=control)
        stormy.check(least=round(0.5 * GARBAGE_S / PROBE_EVERY_S), control=stormy_control)
        judge(cluster, book)


@NEEDS_GIL
def test_a_held_gil_does_not_delay_a_followers_acknowledgements(tmp_path: Path, book: Book, seed: int) -> None:
    """Fails when a follower needs the GIL to append or to acknowledge: with the other one stopped, writes wait."""
    with Cluster(tmp_path, seed=seed, election_timeout_s=TIMEOUT_S) as cluster:
        leader = cluster.leader()
        busy, stopped = (id for id in cluster.members if id != leader)
        before = numbers(cluster)
        cluster.stop(stopped)
        slowest_s = 0.0
        count = 0
        with (
            busy_python(cluster, busy, op="hold_gil", seconds=HOLD_S / 2),
            contextlib.closing(Connection(cluster.port(leader))) as connection,
        ):
            end = time.monotonic() + HOLD_S / 2 - 0.5
            while time.monotonic() < end:
                count += 1
                began = time.monotonic()
                assert book.run(connection, "writer", "incr", "counter", 1)["status"] == "ok"
                slowest_s = max(slowest_s, time.monotonic() - began)
                time.sleep(0.002)
        cluster.resume(stopped)
        print(f"{count} writes, the slowest took {slowest_s * 1e3:.1f} ms")
        took_less(slowest_s, 0.5)
        assert numbers(cluster)[leader] == before[leader]
        judge(cluster, book)
