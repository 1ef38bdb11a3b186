"""The benchmark workloads. Each comparison starts its own clusters and yields result rows."""

import contextlib
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

from benchmarks.peers.clusters import HOT_KEYS, Cluster, RedisWithReplicas, ServedCluster
from benchmarks.peers.syncs import check_syncs
from benchmarks.peers.systems import COWSQL, HASHICORP, RAFT_SYSTEMS, REDIS, TENURE, WITHOUT_LEASES


@dataclass(frozen=True)
class Load:
    callers: int
    seconds: float  # per system and round
    rows: dict[str, dict[str, str]]  # row name -> system -> command


@dataclass(frozen=True)
class Row:
    """A result row. Each dict maps a system to its per-round values."""

    name: str
    unit: str
    rounds: dict[str, list[float]]
    p50_s: dict[str, list[float]] = field(default_factory=dict)
    p99_s: dict[str, list[float]] = field(default_factory=dict)


def verbs(ours: str, theirs: str, tenure: str = TENURE) -> dict[str, str]:
    return {tenure: ours, HASHICORP: theirs, COWSQL: theirs}


def read_load(callers: int, described: str, suffix: str) -> Load:
    rows = {
        f"lease reads by {described}": verbs(f"read{suffix}", "read"),
        f"ReadIndex by {described}": verbs(f"read{suffix}", "read", WITHOUT_LEASES),
    }
    return Load(callers, 0.25, rows)


WRITES = (
    Load(
        callers=1,
        seconds=0.4,
        rows={
            "durable writes by one thread": verbs("write", "write"),
            "the same, with cowsql's caller outside its loop": {TENURE: "write", COWSQL: "write-from-thread"},
        },
    ),
    Load(
        callers=64,
        seconds=0.5,
        rows={
            "durable writes by 64 threads": verbs("write", "write"),
            "durable writes by 64 tasks": verbs("write-async", "write"),
        },
    ),
    Load(callers=1000, seconds=0.7, rows={"durable writes by 1,000 tasks": verbs("write-async", "write")}),
)
READS = (read_load(1, "one thread", ""), read_load(64, "64 tasks", "-async"), read_load(1000, "1,000 tasks", "-async"))
REDIS_SET = Load(callers=50, seconds=0.6, rows={"Redis `SET` by 50 clients": {TENURE: "set", REDIS: "set"}})


def alternate(candidates, rounds: int, measure) -> dict:
    """Measure each candidate once per round, reversing the order in every other round."""
    results = {candidate: [] for candidate in candidates}
    for number in range(rounds):
        for candidate in reversed(results) if number % 2 else results:
            results[candidate].append(measure(candidate))
    return results


def compare(clusters: dict[str, Cluster], load: Load, unit: str, rounds: int) -> Iterator[Row]:
    """Run a workload and yield its rows. Rows with the same system and command share measurements."""

    def measure(candidate):
        system, verb = candidate
        return clusters[system].measure(verb, load.callers, load.seconds)

    results = alternate([candidate for row in load.rows.values() for candidate in row.items()], rounds, measure)
    for name, candidates in load.rows.items():
        row = Row(name, unit, {})
        for system, verb in candidates.items():
            measurements = results[system, verb]
            shown = TENURE if system == WITHOUT_LEASES else system
            row.rounds[shown] = [one.calls / one.seconds for one in measurements]
            row.p50_s[shown] = [one.p50_s for one in measurements]
            row.p99_s[shown] = [one.p99_s for one in measurements]
        yield row


@contextlib.contextmanager
def raft_clusters(keys: int, systems: tuple[str, ...] = RAFT_SYSTEMS) -> Iterator[dict[str, Cluster]]:
    with contextlib.ExitStack() as stack:
        clusters = {system: stack.enter_context(Cluster(system)) for system in systems}
        for cluster in clusters.values():
            cluster.ask(cluster.leader(), "fill", keys)
        yield clusters


def writes(rounds: int) -> Iterator[Row]:
    with raft_clusters(HOT_KEYS) as clusters:
        for cluster in clusters.values():
            check_syncs(cluster, "write")
        for load in WRITES:
            yield from compare(clusters, load, "writes/s", rounds)


def reads(rounds: int) -> Iterator[Row]:
    with raft_clusters(HOT_KEYS, (*RAFT_SYSTEMS, WITHOUT_LEASES)) as clusters:
        for load in READS:
            yield from compare(clusters, load, "reads/s", rounds)


def redis_set(rounds: int) -> Iterator[Row]:
    with ServedCluster(TENURE) as ours, RedisWithReplicas(REDIS) as theirs:
        for cluster in (ours, theirs):
            cluster.measure("set", REDIS_SET.callers, 0.2)  # warm-up
        time.sleep(1)  # wait for new Redis replicas to rewrite their append-only files
        for cluster in (ours, theirs):
            check_syncs(cluster, "set")
        yield from compare({TENURE: ours, REDIS: theirs}, REDIS_SET, "requests/s", rounds)


def restart(rounds: int, keys: int) -> Iterator[Row]:
    with raft_clusters(keys) as clusters:
        followers = {system: cluster.snapshot_a_follower(keys) for system, cluster in clusters.items()}
        seconds = alternate(clusters, rounds, lambda system: clusters[system].restart(followers[system], keys))
        yield Row(f"restart of a follower with {keys:,} keys", "s", seconds)
