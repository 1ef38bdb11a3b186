"""Compares durable writes with a three-member etcd cluster, in alternating rounds.

Both clusters use the same machine and disk, and sync every write on a quorum before they reply. Each is driven over
its own protocol by a C client with the same number of connections. etcd's v2 keys API is fastest for this load, so gRPC
is only used as a fallback. The comparison is skipped unless both etcd and a load generator are installed.
"""

import shutil
from functools import partial
from statistics import median
lazy from collections.abc import Iterator, Sequence

from tenure._bench import etcd_cluster, redis
from tenure._bench.results import Finding, Goal, finding_from_rounds
from tenure._bench.timing import alternating_rounds
lazy from tenure._bench.etcd_clients import Clients
lazy from tenure._bench.live import LiveCluster

CLIENTS = 64
H2LOAD = "h2load (of nghttp2; Debian's package is nghttp2-client)"


def reason_to_skip() -> str | None:
    """Return why etcd cannot be benchmarked, or None if the required tools are installed."""
    absent = [] if shutil.which("etcd") else ["etcd"]
    if not shutil.which("h2load") and not shutil.which("wrk"):
        absent.append("h2load (or wrk)")
    if redis.program("benchmark") is None:
        absent.append("redis-benchmark")
    return f"etcd side by side: {' and '.join(absent)} not found" if absent else None


def reason_to_skip_writes() -> str | None:
    """Return why `compare` must be skipped, or None if it can run.

    A fair comparison needs gRPC or the v2 keys API, because etcd's JSON gateway is much slower.
    """
    if (skip_reason := reason_to_skip()) or shutil.which("h2load"):
        return skip_reason
    version = etcd_cluster.installed_version()
    if etcd_cluster.supports_keys_api(version):
        return None
    return f"etcd side by side: etcd {version} has no keys API, and gRPC needs {H2LOAD}"


def rate_and_cost_findings(
    names: tuple[str, str],
    unit: str,
    turns: Sequence[tuple[redis.LoadCost, redis.LoadCost]],
    reference_name: str,
    goals: tuple[Goal, Goal] | tuple[None, None] = (None, None),
) -> Iterator[Finding]:
    """Yield two findings from the same rounds: the throughput, and the members' CPU time per request."""
    sides = list(zip(*turns, strict=True))
    p99, peer_p99 = (median(sample.answers.p99_ms for sample in side) for side in sides)
    client_us, peer_client_us = (median(sample.client_us for sample in side) for side in sides)
    yield finding_from_rounds(
        names[0],
        unit,
        [(ours.answers.rate, theirs.answers.rate) for ours, theirs in turns],
        reference_name,
        goal=goals[0],
        note=f"p99 {p99:.3g} ms, etcd {peer_p99:.3g} ms",
    )
    yield finding_from_rounds(
        names[1],
        "us",
        [(ours.server_us, theirs.server_us) for ours, theirs in turns],
        reference_name,
        goal=goals[1],
        note=f"total for all three members; tenure's client used {client_us:.3g} us, etcd's {peer_client_us:.3g} us",
    )


def compare(live: LiveCluster, peer: Clients, load: redis.Load) -> Iterator[Finding]:
    """Compare the rate and CPU cost of tenure's SET with etcd's PUT."""
    sets = partial(redis.run_benchmark, live.call_leader("redis_port"), "set", 2 * load.requests, 1, clients=CLIENTS)
    if peer.members.has_keys_api and shutil.which("wrk"):
        interface, puts = "keys API", partial(peer.measure_keys_api, CLIENTS)
    else:
        interface, puts = "gRPC", partial(peer.grpc, "Put", load.requests // 3, CLIENTS)
    return rate_and_cost_findings(
        (f"durable SET, {CLIENTS} clients", "processor time of a durable SET"),
        "writes/s",
        list(alternating_rounds(load.rounds, load.limit_s, partial(redis.measure_cost, live.processes, sets), puts)),
        f"etcd {peer.members.version}, {interface}",
        (Goal("ratio", ">=", 5.0), Goal("ratio", "<=", 0.2)),
    )
