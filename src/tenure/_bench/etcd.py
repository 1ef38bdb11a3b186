"""Compares durable writes with a three-member etcd cluster, each over its own protocol, in turn.

Both clusters stand on the same machine and the same disk, sync every write on a quorum before they answer, and are
asked by a client written in C with as many connections. For single writes on many connections, etcd's fastest interface
is the keys API of v2; without it, the writes go through gRPC. Everything here is optional: `missing` says what is not
there.
"""

from __future__ import annotations

import shutil
from functools import partial
from statistics import median
from typing import TYPE_CHECKING

from tenure._bench import etcd_cluster, redis
from tenure._bench.results import Finding, Goal, found_in_turns
from tenure._bench.timing import in_turns

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tenure._bench.etcd_clients import Clients
    from tenure._bench.live import LiveCluster

__all__ = ["CLIENTS", "H2LOAD", "compare", "missing", "missing_for_writes", "rate_and_cost"]

CLIENTS = 64
H2LOAD = "h2load (of nghttp2; Debian's package is nghttp2-client)"


def missing() -> str | None:
    """What every comparison with etcd needs, and is not there."""
    gone = [] if shutil.which("etcd") else ["etcd"]
    if not shutil.which("h2load") and not shutil.which("wrk"):
        gone.append("h2load (or wrk)")
    if redis.program("benchmark") is None:
        gone.append("redis-benchmark")
    return f"etcd side by side: {' and '.join(gone)} not found" if gone else None


def missing_for_writes() -> str | None:
    """What `compare` needs, and is not there. The JSON gateway is too slow to judge a goal by."""
    if (gone := missing()) or shutil.which("h2load"):
        return gone
    version = etcd_cluster.installed_version()
    if etcd_cluster.offers_keys_api(version):
        return None
    return f"etcd side by side: etcd {version} has no keys API, and gRPC needs {H2LOAD}"


def rate_and_cost(
    names: tuple[str, str],
    unit: str,
    turns: Sequence[tuple[redis.Weighed, redis.Weighed]],
    reference_name: str,
    goals: tuple[Goal, Goal] | tuple[None, None] = (None, None),
) -> Iterator[Finding]:
    """Two rows of the same turns: the rate, and the members' processor time, which leaves the clients out."""
    sides = list(zip(*turns, strict=True))
    p99, peer_p99 = (median(one.answers.p99_ms for one in side) for side in sides)
    client_us, peer_client_us = (median(one.client_us for one in side) for side in sides)
    yield found_in_turns(
        names[0],
        unit,
        [(ours.answers.rate, theirs.answers.rate) for ours, theirs in turns],
        reference_name,
        goal=goals[0],
        note=f"p99 {p99:.3g} ms, etcd {peer_p99:.3g} ms",
    )
    yield found_in_turns(
        names[1],
        "us",
        [(ours.server_us, theirs.server_us) for ours, theirs in turns],
        reference_name,
        goal=goals[1],
        note=f"of all three members together; the client used {client_us:.3g} us, and etcd's {peer_client_us:.3g} us",
    )


def compare(live: LiveCluster, peer: Clients, load: redis.Load) -> Iterator[Finding]:
    """SET of a live cluster against PUT of etcd's, in turn, each write durable on a quorum; and what it costs them."""
    sets = partial(redis.ask, live.on_leader("redis_port"), "set", 2 * load.requests, 1, clients=CLIENTS)
    if peer.members.has_keys_api and shutil.which("wrk"):
        interface, puts = "keys API", partial(peer.keys_api, CLIENTS)
    else:
        interface, puts = "gRPC", partial(peer.grpc, "Put", load.requests // 3, CLIENTS)
    return rate_and_cost(
        (f"durable SET, {CLIENTS} clients", "processor time of a durable SET"),
        "writes/s",
        list(in_turns(load.rounds, load.limit_s, partial(redis.weighed, live.processes, sets), puts)),
        f"etcd {peer.members.version}, {interface}",
        (Goal("ratio", ">=", 5.0), Goal("ratio", "<=", 0.2)),
    )
