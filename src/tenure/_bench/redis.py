"""Compares a leader's Redis front end with a stand-alone Redis or Valkey server, using the same client.

The comparison is skipped unless both a server and `redis-benchmark` (or `valkey-benchmark`) are installed.
"""

import csv
import re
import resource
import shutil
import socket
import subprocess
import time
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from statistics import median
lazy from collections.abc import Callable, Iterator, Sequence
lazy from pathlib import Path

from tenure._bench.results import Finding, Goal, finding_from_rounds
from tenure._bench.timing import alternating_rounds, processor_seconds

START_TIMEOUT_S = 5.0
LOAD_TIMEOUT_S = 30.0
CLIENTS = 50
WRITER_WARMUP_S = 0.1


@dataclass(frozen=True, slots=True)
class Load:
    """The size of a benchmark: requests per round (unpipelined and pipelined), maximum rounds, and a time limit."""

    requests: int
    pipelined_requests: int
    rounds: int
    limit_s: float


@dataclass(frozen=True, slots=True)
class Answers:
    """The results that a load generator reports."""

    rate: float  # requests per second
    p99_ms: float
    count: int


@dataclass(frozen=True, slots=True)
class LoadCost:
    """A load generator's results, plus the CPU time that the servers and the client spent per request."""

    answers: Answers
    server_us: float
    client_us: float


@dataclass(frozen=True, slots=True)
class Server:
    """A running stand-alone server. `name` includes its version."""

    port: int
    process: int
    name: str


def measure_cost(processes: Sequence[int], load: Callable[[], Answers]) -> LoadCost:
    """Run `load`, and measure the CPU time of the server `processes` and of the client that `load` spawns."""
    servers_s, client_s = processor_seconds(processes), children_cpu_seconds()
    answers = load()
    servers_s, client_s = processor_seconds(processes) - servers_s, children_cpu_seconds() - client_s
    return LoadCost(answers, servers_s / answers.count * 1e6, client_s / answers.count * 1e6)


def children_cpu_seconds() -> float:
    """Return the CPU time of the child processes that have exited."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def program(name: str) -> str | None:
    """Find `redis-NAME` or `valkey-NAME` on the PATH."""
    return shutil.which(f"redis-{name}") or shutil.which(f"valkey-{name}")


def missing() -> str | None:
    """Return why this comparison must be skipped, or None if it can run."""
    absent = [f"redis-{name}" for name in ("server", "benchmark") if program(name) is None]
    return f"Redis side by side: {' and '.join(absent)} not found" if absent else None


def server_label(server: str) -> str:
    """Return the server's label for the table, such as "stand-alone Redis 8.8.0"."""
    done = subprocess.run([server, "--version"], capture_output=True, text=True, timeout=LOAD_TIMEOUT_S, check=False)
    match = re.search(r"(\w+ )?[Ss]erver v=(\S+)", done.stdout)
    return "stand-alone server" if match is None else f"stand-alone {match[1] or 'server '}{match[2]}"


@contextmanager
def running_stand_alone(directory: Path, *, syncs: bool = False) -> Iterator[Server]:
    """Run a server on loopback. With `syncs`, it syncs each write before replying; otherwise it saves nothing."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = int(free.getsockname()[1])
    server = program("server")
    assert server is not None
    command = [server, "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", str(directory)]
    command += ["--appendonly", "yes", "--appendfsync", "always"] if syncs else ["--appendonly", "no"]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            try:
                socket.create_connection(("127.0.0.1", port), timeout=1).close()
                break
            except OSError:
                if time.monotonic() > deadline or process.poll() is not None:
                    raise RuntimeError(f"{server} did not start") from None
                time.sleep(0.02)
        yield Server(port, process.pid, server_label(server))
    finally:
        process.terminate()
        try:
            process.wait(5)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def benchmark_command(port: int, command: str | Sequence[str], requests: int, pipeline: int, clients: int) -> list[str]:
    """Build a `redis-benchmark` command line. `command` is a built-in test's name, or a command's arguments."""
    client = program("benchmark")
    assert client is not None
    arguments = ["-t", command, "--csv"] if isinstance(command, str) else ["--csv", *command]
    return [
        client, "-h", "127.0.0.1", "-p", str(port), "-c", str(clients), "-n", str(requests), "-P", str(pipeline),
        "-r", "100000", "-d", "64", *arguments,
    ]  # fmt: skip


def run_benchmark(
    port: int, command: str | Sequence[str], requests: int, pipeline: int, clients: int = CLIENTS
) -> Answers:
    """Run `redis-benchmark` against the server at `port`."""
    line = benchmark_command(port, command, requests, pipeline, clients)
    client = line[0]
    done = subprocess.run(line, capture_output=True, text=True, timeout=LOAD_TIMEOUT_S, check=False)
    rows = list(csv.reader(done.stdout.splitlines()))
    if done.returncode != 0 or len(rows) < 2 or "error" in done.stderr.lower():
        raise RuntimeError(f"{client} failed against port {port}: {done.stderr.strip() or done.stdout.strip()[:200]}")
    columns = dict(zip(rows[0], rows[-1], strict=True))
    return Answers(float(columns["rps"]), float(columns["p99_latency_ms"]), requests)


def measure_under_writes(port: int, requests: int) -> float:
    """Measure GET's p99 in milliseconds while half of the clients write continuously."""
    half = CLIENTS // 2
    writers = subprocess.Popen(
        benchmark_command(port, "set", 1_000 * requests, 1, half), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        time.sleep(WRITER_WARMUP_S)
        if writers.poll() is not None:
            raise RuntimeError(f"the redis-benchmark process writing to port {port} exited early")
        return run_benchmark(port, "get", requests, 1, half).p99_ms
    finally:
        writers.kill()
        writers.wait()


def compare_under_writes(port: int, peer: Server, load: Load) -> Finding:
    """Compare GET's p99 while half of the clients write."""
    sides = [partial(measure_under_writes, server_port, load.requests) for server_port in (port, peer.port)]
    return finding_from_rounds(
        f"Redis GET p99, half of {CLIENTS} clients write",
        "ms",
        list(alternating_rounds(load.rounds, load.limit_s / 2, *sides)),
        peer.name,
        note="rounded by the client; tenure syncs writes to two disks, the stand-alone server to none",
    )


def compare(port: int, processes: Sequence[int], peer: Server, load: Load) -> Iterator[Finding]:
    """Compare SET and GET on the leader at `port` with the stand-alone server.

    SET runs first, to fill both stores. Unpipelined GET throughput is limited by the client rather than by either
    server, so an extra row compares the servers' CPU time. `processes` holds the pids of all members.
    """
    for command, pipeline, floor in (("set", 16, None), ("set", 1, None), ("get", 1, 0.9), ("get", 16, 0.6)):
        requests = load.requests if pipeline == 1 else load.pipelined_requests
        if (command, pipeline) == ("get", 1):
            requests *= 3  # lengthen the run, since GETs are fast and the client's timer has 1 ms resolution
        sides = [
            partial(measure_cost, its_processes, partial(run_benchmark, its_port, command, requests, pipeline))
            for its_port, its_processes in ((port, processes), (peer.port, [peer.process]))
        ]
        turns = list(alternating_rounds(load.rounds, load.limit_s / 4, *sides))
        p99, peer_p99 = (median(sample.answers.p99_ms for sample in side) for side in zip(*turns, strict=True))
        yield finding_from_rounds(
            f"Redis {command.upper()}, {CLIENTS} clients" + (f", {pipeline} at a time" if pipeline > 1 else ""),
            "requests/s",
            [(ours.answers.rate, theirs.answers.rate) for ours, theirs in turns],
            peer.name,
            goal=None if floor is None else Goal("ratio", ">=", 1.0),
            floor=None if floor is None else Goal("ratio", ">=", floor),
            note=f"p99 {p99:g} ms, stand-alone {peer_p99:g} ms"
            + ("" if command == "get" else "; tenure syncs to two disks, the stand-alone server to none"),
        )
        if (command, pipeline) == ("get", 1):
            client_us, peer_client_us = (
                median(sample.client_us for sample in side) for side in zip(*turns, strict=True)
            )
            yield finding_from_rounds(
                "processor time of a Redis GET",
                "us",
                [(ours.server_us, theirs.server_us) for ours, theirs in turns],
                peer.name,
                goal=Goal("ratio", "<=", 1.0),
                note=f"total for all three members; the client used {client_us:.3g} us ({peer_client_us:.3g} us with "
                "the stand-alone server)",
            )
