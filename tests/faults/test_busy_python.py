"""Consensus keeps running while Python code holds the GIL for seconds or generates heavy garbage."""

import contextlib
import fcntl
import os
import socket
import sys
import termios
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.faults.checks import check_cluster
from tests.faults.clients import Book
from tests.harness.process_cluster import ProcessCluster
from tests.harness.speed import fast_enough, took_less
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until

HOLD_S = 3.0  # several leases
GARBAGE_S = 2.0
PROBE_EVERY_S = 0.01
PROBE_P99_S = 0.005
NEEDS_GIL = pytest.mark.skipif(
    not getattr(sys, "_is_gil_enabled", lambda: True)(), reason="this interpreter has no GIL to hold"
)
LAPSES = ("lapses_deadline", "lapses_withdrawn")


def lapses(cluster: ProcessCluster, id: int) -> list[int]:
    return [cluster.status(id)["counters"][name] for name in LAPSES]


GET = b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n", b"$5\r\nvalue\r\n"
PING = b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n"


class Probe:
    """Sends a Redis command every 10 ms while the block runs, and records each latency."""

    def __init__(self, address: str, command: tuple[bytes, bytes]) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=HANG_S)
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
            chunk = self.socket.recv(4096)
            if not chunk:
                break
            reply += chunk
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
        self.thread.join(HANG_S)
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
def held_gil(cluster: ProcessCluster, id: int) -> Iterator[None]:
    """Hold the member's GIL in a single C call for the whole `with` block."""
    path = cluster.folder / "fifo"
    os.mkfifo(path)
    with path.open("r+b", buffering=0) as fifo, cluster.connect(id) as connection:
        connection.send(op="hold_gil", fifo=str(path))
        fifo.write(b"1")
        wait_until(lambda: fcntl.ioctl(fifo, termios.FIONREAD, bytes(4)) == bytes(4), "the call has begun")
        yield
        fifo.write(b"2")
        assert connection.receive()["status"] == "ok"


@pytest.mark.speed
@NEEDS_GIL
def test_held_gil_does_not_affect_the_leaders_lease_or_read_latency(tmp_path: Path, book: Book) -> None:
    with ProcessCluster(tmp_path, config=replace(STABLE, promise_s=1.0)) as cluster:
        leader = book.insist(cluster, "writer", "set", "key", "value")
        leaders, before = cluster.leaders(), lapses(cluster, leader)
        address, idle = (cluster.status(id)["redis"] for id in (leader, cluster.others(leader)[0]))
        probe, stormy = (Probe(address, GET) for _ in range(2))
        control, stormy_control = (Probe(idle, PING) for _ in range(2))
        with control, probe, held_gil(cluster, leader):
            time.sleep(HOLD_S)
            goal = len(probe.spent_s) + 10
            wait_until(lambda: probe.wrong or len(probe.spent_s) >= goal, "reads are answered after several leases")
        with stormy_control, stormy:
            assert cluster.ask(leader, op="garbage", seconds=GARBAGE_S)["status"] == "ok"
            wait_until(lambda: stormy.spent_s and stormy_control.spent_s, "both probes have a sample")
        assert cluster.leaders() == leaders
        fast_enough(lapses(cluster, leader) == before, "the lease lapsed")
        probe.check(least=round(0.7 * HOLD_S / PROBE_EVERY_S), control=control)
        stormy.check(least=round(0.5 * GARBAGE_S / PROBE_EVERY_S), control=stormy_control)
        check_cluster(cluster, book)


@NEEDS_GIL
def test_a_held_gil_does_not_delay_a_followers_acknowledgements(tmp_path: Path, book: Book) -> None:
    """The other follower is frozen, so every write needs the busy follower's acknowledgement."""
    with ProcessCluster(tmp_path) as cluster:
        leader, leaders = cluster.leader_id(), cluster.leaders()
        busy, frozen = cluster.others(leader)
        cluster.freeze(frozen)
        with held_gil(cluster, busy), cluster.connect(leader) as connection:
            for _ in range(300):
                assert book.run(connection, "writer", "incr", "counter", 1)["status"] == "ok"
        cluster.resume(frozen)
        assert cluster.leaders() == leaders
        check_cluster(cluster, book)
