"""Compares reads, writes, transactions and watches with a three-member etcd cluster.

Both clusters use the same disk, are linearizable, and sync each write on a quorum. The load comes from C clients:
`redis-benchmark` for tenure, and `h2load` over gRPC for etcd (or `wrk` over the JSON gateway if `h2load` is missing).
Watches are measured from Python, inside the leader's process for tenure and through the JSON gateway for etcd.
"""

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
lazy from collections.abc import Callable, Iterator

from tenure._bench import etcd, redis
from tenure._bench.etcd_clients import Clients
from tenure._bench.etcd_cluster import running_cluster
from tenure._bench.live import LiveCluster
from tenure._bench.results import Finding
from tenure._bench.suite import PAYLOAD_BYTES, Report
from tenure._bench.timing import alternating_rounds, summarize
from tenure._remote.connection import Connection
lazy from tenure._bench.etcd_clients import Method

REPLY_TIMEOUT_S = 10.0
KEY = "bench:watched"
PIPELINE = 16

# Like the etcd transaction, this compare-and-set writes whether or not its comparison succeeds.
SCRIPT = b"""
if redis.call('EXISTS', KEYS[1]) == 1 then return redis.call('SET', KEYS[1], ARGV[1]) end
return redis.call('SET', KEYS[1], ARGV[1])
"""


@dataclass(frozen=True, slots=True)
class Effort:
    """Settings that control how long the benchmark runs."""

    rounds: int = 5
    # The time limit for each kind of request. A round in progress is allowed to finish.
    limit_s: float = 8.0
    scale: float = 1.0  # multiplies the requests per round; at 1, a round takes about a second
    watched: int = 300


def compare(live: LiveCluster, peer: Clients, effort: Effort, *, grpc: bool) -> Iterator[Finding]:
    """Compare the rate and CPU cost of each kind of request.

    If gRPC is available, extra rows measure both systems at the same concurrency but with fewer connections. This
    mimics etcd's own clients, which reduce the server's load by multiplexing calls over one connection.
    """
    port: int = live.call_leader("redis_port")
    client = Connection(("127.0.0.1", port), None, None, REPLY_TIMEOUT_S)
    digest: bytes = client.ask([b"SCRIPT", b"LOAD", SCRIPT], REPLY_TIMEOUT_S)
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
        load = partial(redis.run_benchmark, port, command, requests, pipeline, clients)
        if grpc:
            theirs = partial(peer.grpc, method, calls, clients, pipeline)
        else:
            theirs = partial(peer.gateway, method, clients)
        name = f"{kind}, {clients} client{'s' if clients > 1 else ''}"
        name += f", {pipeline} at a time" if pipeline > 1 else ""
        yield from etcd.rate_and_cost_findings(
            (name, f"processor time of {name}"),
            "requests/s",
            list(
                alternating_rounds(
                    effort.rounds, effort.limit_s, partial(redis.measure_cost, live.processes, load), theirs
                )
            ),
            f"etcd {peer.members.version}, {'gRPC' if grpc else 'JSON gateway'}",
        )


def measure_etcd_watch_ns(port: int, count: int) -> array[int]:
    """Measure the time from sending each write until a watcher on another connection receives it."""
    key = base64.b64encode(KEY.encode()).decode()
    watcher, writer = (http.client.HTTPConnection("127.0.0.1", port, timeout=REPLY_TIMEOUT_S) for _ in range(2))
    timings = array("q")
    try:
        watcher.request("POST", "/v3/watch", json.dumps({"create_request": {"key": key}}))
        changes = watcher.getresponse()
        changes.readline()  # confirms that the watch was created
        for _ in range(count):
            began = time.perf_counter_ns()
            writer.request("POST", "/v3/kv/put", json.dumps({"key": key, "value": "dg=="}))
            writer.getresponse().read()
            changes.readline()
            timings.append(time.perf_counter_ns() - began)
    finally:
        watcher.close()
        writer.close()
    return timings


def measure(live: LiveCluster, peer: Clients, effort: Effort, progress: Callable[[str, float], None]) -> Report:
    """Run all comparisons on two running clusters."""
    report = Report()
    grpc = shutil.which("h2load") is not None
    if not grpc:
        report.skipped.append(f"etcd through gRPC, which is faster than its JSON gateway: it needs {etcd.H2LOAD}")
    progress("writes, transactions, reads", 0.1)
    report.findings.extend(compare(live, peer, effort, grpc=grpc))
    progress("watchers", 0.9)
    ours = summarize(live.call_leader("services", effort.watched)["watched"])
    theirs = summarize(measure_etcd_watch_ns(peer.members.port, effort.watched))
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


def run(directory: Path | None, progress: Callable[[str, float], None]) -> Report:
    """Run the comparison, which takes about a minute. `progress` receives each step's name and the fraction done.

    Raises:
        RuntimeError: there is no etcd to compare with, or it did not start.
    """
    began = time.monotonic()
    if skip_reason := etcd.reason_to_skip():
        raise RuntimeError(skip_reason)
    with TemporaryDirectory(prefix="tenure-bench-", dir=directory) as folder:
        progress("starting three members of each", 0.0)
        live = LiveCluster(Path(folder), PAYLOAD_BYTES)
        try:
            with running_cluster(Path(folder)) as members:
                report = measure(live, Clients(members, Path(folder), PAYLOAD_BYTES), Effort(), progress)
        finally:
            live.close()
    report.seconds = time.monotonic() - began
    return report
