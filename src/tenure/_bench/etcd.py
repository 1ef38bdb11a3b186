"""Compares durable writes with a three-member etcd cluster, each over its own protocol, in turn.

Both clusters stand on the same machine and the same disk, sync every write on a quorum before they answer, and are
asked by a client written in C with as many connections: etcd by `wrk` over its keys API of HTTP, the cheapest way in
that needs no gRPC; tenure by `redis-benchmark`. Everything here is optional: `missing` says what is not there.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from statistics import median
from typing import TYPE_CHECKING

from tenure._bench import redis
from tenure._bench.live import KEY_SPACE
from tenure._bench.redis import Answers
from tenure._bench.results import Finding, Goal, found_in_turns
from tenure._bench.timing import in_turns, processor_seconds
from tenure.engine._network.ports import reserved_ports

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from tenure._bench.live import LiveCluster

__all__ = ["CLIENTS", "Members", "ask", "compare", "missing", "three_members"]

NAME = "etcd, three members"
START_LIMIT_S = 8.0
LOAD_LIMIT_S = 30.0
CLIENTS = 64

REPORT = re.compile(r"99%\s+([\d.]+)(us|ms|s)\s+(\d+) requests in.*Requests/sec:\s+([\d.]+)", re.DOTALL)

PUT = """
local value = "value=" .. string.rep("v", %d)
local headers = {["Content-Type"] = "application/x-www-form-urlencoded"}
request = function()
  return wrk.format("PUT", "/v2/keys/key:" .. math.random(0, %d), headers, value)
end
"""


@dataclass(frozen=True, slots=True)
class Members:
    """A cluster of etcd: where its leader's clients come to, and its processes."""

    port: int
    processes: tuple[int, ...]


def missing() -> str | None:
    """What is needed and not there."""
    gone = [name for name in ("etcd", "wrk") if shutil.which(name) is None]
    if redis.program("benchmark") is None:
        gone.append("redis-benchmark")
    return f"etcd side by side: {' and '.join(gone)} not found" if gone else None


def leads(port: int) -> bool:
    """Whether the member whose clients come to `port` is there and leads."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/v2/stats/self", timeout=1) as answer:
            return bool(json.load(answer)["state"] == "StateLeader")
    except (OSError, urllib.error.HTTPError, ValueError):
        return False


@contextmanager
def three_members(directory: Path) -> Iterator[Members]:
    """A cluster of etcd with its directories in `directory`."""
    processes: list[int] = []
    with reserved_ports(6) as ports, ExitStack() as stack:
        clients, peers = ports[:3], ports[3:]
        cluster = ",".join(f"m{i}=http://127.0.0.1:{port}" for i, port in enumerate(peers))
        for i in range(3):
            command = [
                "etcd", "--name", f"m{i}", "--data-dir", str(directory / f"etcd-{i}"), "--enable-v2",
                "--listen-peer-urls", f"http://127.0.0.1:{peers[i]}",
                "--initial-advertise-peer-urls", f"http://127.0.0.1:{peers[i]}",
                "--listen-client-urls", f"http://127.0.0.1:{clients[i]}",
                "--advertise-client-urls", f"http://127.0.0.1:{clients[i]}",
                "--initial-cluster", cluster, "--initial-cluster-state", "new",
            ]  # fmt: skip
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.callback(end, process)
            processes.append(process.pid)
        deadline = time.monotonic() + START_LIMIT_S
        while (leader := next(filter(leads, clients), None)) is None:
            if time.monotonic() > deadline:
                raise RuntimeError(f"no member of etcd leads after {START_LIMIT_S:g} s")
            time.sleep(0.05)
        yield Members(leader, tuple(processes))


def end(process: subprocess.Popen[bytes]) -> None:
    """Its data is thrown away: nothing is lost by force."""
    process.kill()
    process.wait()


def ask(port: int, seconds: float, script: Path, clients: int = CLIENTS) -> Answers:
    """Load the member at `port`."""
    line = ["wrk", "-t1", f"-c{clients}", f"-d{max(1, round(seconds))}s", "--latency", "-s", str(script)]
    line.append(f"http://127.0.0.1:{port}")
    done = subprocess.run(line, capture_output=True, text=True, timeout=LOAD_LIMIT_S, check=False)
    found = REPORT.search(done.stdout)
    if done.returncode or found is None or "Non-2xx" in done.stdout or "Socket errors" in done.stdout:
        raise RuntimeError(f"wrk against etcd: {done.stderr.strip() or done.stdout.strip()}")
    p99, unit, count, rate = found.groups()
    return Answers(float(rate), float(p99) * {"us": 1e-3, "ms": 1.0, "s": 1e3}[unit], int(count))


def weighed(processes: Sequence[int], load: Callable[[], Answers]) -> tuple[Answers, float]:
    """What came of the load, and the processor time of these processes for each request, in microseconds."""
    before = processor_seconds(processes)
    answers = load()
    return answers, (processor_seconds(processes) - before) / answers.count * 1e6


def compare(
    live: LiveCluster, peer: Members, directory: Path, load: redis.Load, payload_bytes: int
) -> Iterator[Finding]:
    """SET of a live cluster against PUT of etcd's, in turn, each write durable on a quorum; and what it costs them."""
    script = directory / "put.lua"
    script.write_text(PUT % (payload_bytes, KEY_SPACE - 1))
    port: int = live.on_leader("redis_port")
    sets = partial(redis.ask, port, "set", 2 * load.requests, 1, clients=CLIENTS)
    turns = list(
        in_turns(
            load.rounds,
            load.limit_s,
            partial(weighed, live.processes, sets),
            partial(weighed, peer.processes, partial(ask, peer.port, 1.0, script)),
        )
    )
    p99, peer_p99 = median(ours.p99_ms for (ours, _), _ in turns), median(theirs.p99_ms for _, (theirs, _) in turns)
    yield found_in_turns(
        f"durable SET, {CLIENTS} clients",
        "writes/s",
        [(ours.rate, theirs.rate) for (ours, _), (theirs, _) in turns],
        NAME,
        goal=Goal("ratio", ">=", 3.5),
        note=f"p99 {p99:.3g} ms, etcd {peer_p99:.3g} ms; Redis protocol against HTTP",
    )
    yield found_in_turns(
        "processor time of a durable SET",
        "us",
        [(ours, theirs) for (_, ours), (_, theirs) in turns],
        NAME,
        goal=Goal("ratio", "<=", 0.2),
        note="of all three members together, without the client",
    )
