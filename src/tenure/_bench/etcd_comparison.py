"""Compares reads, writes, transactions and watches with a three-member etcd cluster.

Both use the same disk, answer linearizably and have each write on the disks of a quorum. Clients written in C load
them: ours `redis-benchmark`, and etcd `h2load` through gRPC. Without `h2load`, `wrk` asks etcd's JSON gateway. The
watcher is a service in Python: ours has a member inside, etcd's asks the gateway.
"""

from __future__ import annotations

import base64
import http.client
import json
import shutil
import time
from array import array
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from tenure._bench import etcd, redis
from tenure._bench.etcd_clients import Clients
from tenure._bench.etcd_cluster import three_members
from tenure._bench.live import LiveCluster
from tenure._bench.results import Finding
from tenure._bench.suite import PAYLOAD_BYTES, Report
from tenure._bench.timing import in_turns, summarize
from tenure._remote.connection import Connection

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tenure._bench.etcd_clients import Method

__all__ = ["Effort", "measure", "run"]

ANSWER_S = 10.0
KEY = "bench:watched"
PIPELINE = 16

# A compare-and-set, which writes whether or not its comparison succeeds; so does etcd's.
SCRIPT = b"""
if redis.call('EXISTS', KEYS[1]) == 1 then return redis.call('SET', KEYS[1], ARGV[1]) end
return redis.call('SET', KEYS[1], ARGV[1])
"""


@dataclass(frozen=True, slots=True)
class Effort:
    """How much is measured."""

    rounds: int = 5
    limit_s: float = 8.0  # of a kind of request: no further round is begun after that
    scale: float = 1.0  # of the number of requests in a turn; 1 takes about a second
    watched: int = 300


def compare(live: LiveCluster, peer: Clients, effort: Effort, *, grpc: bool) -> Iterator[Finding]:
    """The rate of each kind of request and its cost to the members, in turn.

    etcd's own clients send many calls through one connection, which costs its members less. So with gRPC, further rows
    have as many requests under way on fewer connections, on both sides.
    """
    port: int = live.on_leader("redis_port")
    client = Connection(("127.0.0.1", port), None, None, ANSWER_S)
    digest: bytes = client.ask([b"SCRIPT", b"LOAD", SCRIPT], ANSWER_S)
    client.close()
    transaction = ["evalsha", digest.decode(), "1", "key:__rand_int__", "v" * PAYLOAD_BYTES]
    many, few = etcd.CLIENTS, etcd.CLIENTS // PIPELINE
    rows: list[tuple[str, str | list[str], Method, int, int, tuple[int, int]]] = [
        ("durable writes", "set", "Put", many, 1, (20_000, 4_000)),
        ("durable writes", "set", "Put", few, PIPELINE, (40_000, 6_000)),
        ("transactions", transaction, "Txn", many, 1, (20_000, 4_000)),
        ("linearizable reads", "get", "Range", many, 1, (60_000, 6_000)),
        ("linearizable reads", "get", "Range", few, PIPELINE, (400_000, 10_000)),
        ("linearizable reads", "get", "Range", 1, 1, (20_000, 1_500)),
    ]
    for kind, command, method, clients, pipeline, counts in rows:
        if pipeline > 1 and not grpc:
            continue
        requests, calls = (round(count * effort.scale) for count in counts)
        load = partial(redis.ask, port, command, requests, pipeline, clients)
        if grpc:
            theirs = partial(peer.grpc, method, calls, clients, pipeline)
        else:
            theirs = partial(peer.gateway, method, clients)
        name = f"{kind}, {clients} client{'s' if clients > 1 else ''}"
        name += f", {pipeline} at a time" if pipeline > 1 else ""
        yield from etcd.rate_and_cost(
            (name, f"processor time of {name}"),
            "requests/s",
            list(in_turns(effort.rounds, effort.limit_s, partial(redis.weighed, live.processes, load), theirs)),
            f"etcd {peer.members.version}, {'gRPC' if grpc else 'JSON gateway'}",
        )


def etcd_watched_ns(port: int, count: int) -> array[int]:
    """From the beginning of a write until its watcher, on another connection, has it."""
    key = base64.b64encode(KEY.encode()).decode()
    watcher, writer = (http.client.HTTPConnection("127.0.0.1", port, timeout=ANSWER_S) for _ in range(2))
    found = array("q")
    try:
        watcher.request("POST", "/v3/watch", json.dumps({"create_request": {"key": key}}))
        changes = watcher.getresponse()
        changes.readline()  # it watches
        for _ in range(count):
            began = time.perf_counter_ns()
            writer.request("POST", "/v3/kv/put", json.dumps({"key": key, "value": "dg=="}))
            writer.getresponse().read()
            changes.readline()
            found.append(time.perf_counter_ns() - began)
    finally:
        watcher.close()
        writer.close()
    return found


def measure(live: LiveCluster, peer: Clients, effort: Effort, tell: Callable[[str, float], None]) -> Report:
    """Every row, for two clusters that run."""
    report = Report()
    grpc = shutil.which("h2load") is not None
    if not grpc:
        report.skipped.append(f"etcd through gRPC, which is faster than its JSON gateway: it needs {etcd.H2LOAD}")
    tell("writes, transactions, reads", 0.1)
    report.findings.extend(compare(live, peer, effort, grpc=grpc))
    tell("watchers", 0.9)
    ours = summarize(live.on_leader("services", effort.watched)["told"])
    theirs = summarize(etcd_watched_ns(peer.members.port, effort.watched))
    report.findings.append(
        Finding(
            "a write until its watcher has it",
            ours.p50 / 1e3,
            "us",
            reference=theirs.p50 / 1e3,
            reference_name=f"etcd {peer.members.version}, JSON gateway",
            samples=ours,
            reference_samples=theirs,
        )
    )
    return report


def run(directory: Path | None, tell: Callable[[str, float], None]) -> Report:
    """Everything, in a minute; `tell` hears what is measured and how far that is.

    Raises:
        RuntimeError: there is no etcd to compare with, or it did not start.
    """
    began = time.monotonic()
    if gone := etcd.missing():
        raise RuntimeError(gone)
    with TemporaryDirectory(prefix="tenure-bench-", dir=directory) as folder:
        tell("starting three members of each", 0.0)
        live = LiveCluster(Path(folder), PAYLOAD_BYTES)
        try:
            with three_members(Path(folder)) as members:
                report = measure(live, Clients(members, Path(folder), PAYLOAD_BYTES), Effort(), tell)
        finally:
            live.close()
    report.seconds = time.monotonic() - began
    return report
