"""Converts a member's report to metrics. See `tenure._observation.metrics` for application-level metrics.

Metric names are part of the interface: new ones may be added, but existing ones never change.
"""

from itertools import accumulate
from operator import itemgetter
from typing import Literal, cast
lazy from collections.abc import Callable, Iterable, Iterator, Mapping

from tenure._observation.families import Family, Sample, labelled_metric, scalar_metric
from tenure._observation.leased_prefixes import state_metric
from tenure.engine.protocol import State
lazy from tenure._observation.schema import GroupState, Histogram, MemberStatus

__all__ = ["COUNTER_HELP", "STORE_HELP", "member_metrics"]

LOG_HELP: dict[Literal["term", "commit_index", "applied_index", "last_index"], str] = {
    "term": "the current term",
    "commit_index": "the last log index that is known to be committed",
    "applied_index": "the last log index applied to the state machine",
    "last_index": "the last index of the log",
}
TIME_REMAINING_HELP = {
    "lease": "how long the lease remains valid; 0 without a lease",
    "grant": "how long this follower's grant remains valid; 0 without one",
}
LEASE_READ_HELP = {
    ("python", "hits"): "Python and DynamoDB reads served under a lease or a grant in the member's process",
    ("python", "misses"): "reads in the member's process that asked a quorum: Python, DynamoDB, `linearizable_read`",
    ("dynamodb", "hits"): "consistent DynamoDB reads served under a lease or a grant",
    ("dynamodb", "misses"): "consistent DynamoDB reads that waited for other members",
    ("worker", "hits"): "with shared=True: reads that this member's workers served under a lease or a grant",
    ("worker", "misses"): "with shared=True: reads by this member's workers that had to ask other members",
}
# Help texts for Prometheus and the manual.
GRANT_HELP = {
    "grants_given": "on the leader: the number of followers that hold a grant; each write waits for them",
    "awaited_holder": "on the leader: the id of the follower that a stored write is waiting for now; 0 for none",
}
HANG_HELP = {
    "hung_index": "the log index at which a Python state machine's `apply` exceeds `apply_limit_s`; 0 for none",
    "hung_peers": "other members that currently report a hung `apply` call",
}
COUNTER_HELP = {
    "hung_applies": "calls to a Python state machine's `apply` that ran longer than `apply_limit_s`",
    "grant_pauses": "times that a follower was refused grants for a while, since it had delayed writes",
    "missed_ticks": "timer ticks that the member skipped because it was running late",
    "passes": "iterations of the member's main loop",
    "late_passes": "main loop iterations that took longer than a tick",
    "proposals": "commands that were proposed to the group",
    "applied_entries": "log entries applied to the state machine",
    "reads": "quorum reads",
    "elections_won": "elections that this member won",
    "hashes_compared": "comparisons of this member's state with the leader's",
    "lease_renewals": "times that this member extended its lease",
}
HISTOGRAM_HELP = {
    "lease_read": "time to check the lease from Python; only test reads are timed, 16 for each report",
    "quorum_read": "time for a successful quorum read, from when the member asks until it may answer",
    "write": "on the leader: time from proposing a log entry (a batch of writes) to applying it",
    "log_write": "time for a write to this member's log file, including queueing and syncing",
}
DISK_HELP = {
    "log_bytes": "size of the log files, including the space reserved in them",
    "snapshot_bytes": "size of the snapshot files",
    "free_bytes": "free space on the file system of the member's directory",
    "size_bytes": "size of the file system of the member's directory",
}
STORE_HELP = {
    "used_bytes": "memory used by the store's items; with several groups, by the fullest group",
    "evictable_bytes": "estimated memory that eviction could free, or that pins or a cache's snapshots retain",
    "limit_bytes": "memory use above which writes are refused: max_memory_bytes, or the store's address space",
}
FENCE_HELP = {
    "hits": "reads served under the lease",
    "misses": "reads that asked a quorum because no lease was valid",
    "quorum_reads": "reads that always ask a quorum",
    "writes": "acknowledged writes",
    "unknown": "writes with an unknown outcome",
    "failed": "calls that were refused",
    "stale": "reads that were older than an acknowledged write; should always be 0",
}
REDIS_HELP = {
    "accepted": "Redis clients accepted",
    "refused": "Redis clients refused because there were too many",
    "commands": "Redis commands received",
    "writes": "Redis commands that were sent to the leader",
    "forwarded": "Redis writes that a follower passed to the leader",
    "lease_hits": "Redis reads served under a lease or a grant",
    "lease_misses": "Redis reads that found no valid lease or grant",
    "read_index_reads": "Redis reads answered after a quorum confirmed them",
    "ended_keys": "Redis reads that found an expired key and had it removed",
    "keys_found": "keys that Redis reads found",
    "keys_absent": "keys that Redis reads did not find",
    "expired_fields": "expired hash fields that this member removed as the leader",
    "expired_keys": "expired keys that this member removed as the leader",
    "evicted_keys": "keys that this member evicted as the leader",
    "error_replies": "errors sent to Redis clients",
    "input_bytes": "bytes received from Redis clients",
    "output_bytes": "bytes sent to Redis clients",
    "unknown_outcomes": "Redis writes with an unknown outcome",
    "protocol_errors": "Redis clients disconnected because of a protocol error",
    "overfull": "Redis clients disconnected because they did not read their replies",
}


def member_metrics(report: MemberStatus) -> Iterator[Family]:
    """Yield a member's metrics. A metric is omitted if the report lacks its field."""
    parts = (
        state_metrics,
        group_metrics,
        resource_metrics,
        read_metrics,
        peer_metrics,
        counter_metrics,
        client_metrics,
    )
    for part in parts:
        yield from part(report)


def state_metrics(report: MemberStatus) -> Iterator[Family]:
    state = report["state"]
    yield scalar_metric("up", "gauge", "1 while the member is running", state not in ("failed", "closed"))
    meaning = "1 for the current state of the member, 0 for the others"
    yield labelled_metric("state", "gauge", meaning, "state", ((candidate, candidate == state) for candidate in State))
    if "leader" in report:
        has_leader = all(group["leader"] for group in report.get("groups", [report]))
        yield scalar_metric("has_leader", "gauge", "1 while the member knows a leader, in every group", has_leader)
    yield from (
        scalar_metric(name, "gauge", meaning, report[name]) for name, meaning in LOG_HELP.items() if name in report
    )
    if "notices" in report:
        notices = sorted({(notice["code"], str(id)) for notice in report["notices"] for id in notice["members"]})
        samples = [Sample({"code": code, "member": id}, 1) for code, id in notices]
        yield Family("notice", "gauge", "1 for each problem that a member has; /status explains it", samples)


def group_metrics(report: MemberStatus) -> Iterator[Family]:
    groups = list(enumerate(report.get("groups", ())))

    def family(name: str, meaning: str, value_of: Callable[[GroupState], float]) -> Family:
        values = ((number, value_of(group)) for number, group in groups)
        return labelled_metric(f"group_{name}", "gauge", f"with several groups: {meaning}", "group", values)

    if groups:
        yield family("is_leader", "1 while this member leads the group", lambda group: group["state"] == State.LEADER)
        yield family("has_leader", "1 while this member knows the group's leader", lambda group: bool(group["leader"]))
        yield from (
            family(name, meaning, itemgetter(name)) for name, meaning in LOG_HELP.items() if name != "last_index"
        )
        yield family(
            "lease_remaining_seconds", TIME_REMAINING_HELP["lease"], lambda group: group["lease_remaining_ns"] / 1e9
        )


def sizes_of(section: Mapping[str, object]) -> Iterable[tuple[str, int]]:
    """Return the fields of a section in which every value is a number of bytes."""
    return cast("Mapping[str, int]", section).items()


def resource_metrics(report: MemberStatus) -> Iterator[Family]:
    for name, value in sizes_of(report.get("memory", {})):
        meaning = "memory that the process uses" if name == "resident_bytes" else "memory that the process may use"
        yield scalar_metric(f"memory_{name}", "gauge", meaning, value)
    for name, value in sizes_of(report.get("store", {})):
        yield scalar_metric(f"store_{name}", "gauge", STORE_HELP[name], value)
    if "evicted_keys" in report:
        meaning = "keys that this member evicted as the leader of any group"
        yield scalar_metric("store_evicted_keys_total", "counter", meaning, report["evicted_keys"])
    if pins := report.get("pins"):
        yield scalar_metric("store_pins", "gauge", "old states that are kept for clients' reads", pins["kept"])
        meaning = "pins that were dropped early, for lack of memory or because there were 256"
        yield scalar_metric("store_dropped_pins_total", "counter", meaning, pins["dropped"])
    for name, value in sizes_of(report.get("disk", {})):
        yield scalar_metric(f"disk_{name}", "gauge", DISK_HELP[name], value)
    if expiries := report.get("certificates"):
        meaning = "when the certificate expires, in Unix time"
        yield labelled_metric("certificate_expiry_timestamp_seconds", "gauge", meaning, "file", expiries.items())


def read_metrics(report: MemberStatus) -> Iterator[Family]:
    for name, histogram in report.get("histograms", {}).items():
        yield Family(f"{name}_duration_seconds", "histogram", HISTOGRAM_HELP[name], list(histogram_samples(histogram)))
    for name, left_ns in (("lease", report.get("lease_remaining_ns")), ("grant", report.get("grant_remaining_ns"))):
        if left_ns is not None:
            yield scalar_metric(f"{name}_remaining_seconds", "gauge", TIME_REMAINING_HELP[name], left_ns / 1e9)
    for reader, counts in (report.get("lease_reads", {}) | {"worker": report.get("worker_reads", {})}).items():
        for name, count in counts.items():
            yield scalar_metric(f"{reader}_lease_{name}_total", "counter", LEASE_READ_HELP[reader, name], count)
    if prefixes := report.get("read_mostly"):
        meaning = "on the leader: 1 for the state of each prefix in clients' `read_mostly`: `leased`, or why not"
        yield state_metric("leased_prefix_state", meaning, prefixes, {})
    if "lease_delayed_writes" in report:
        meaning = "on the leader: times that a write had to wait for clients' leases on a `read_mostly` prefix"
        yield scalar_metric("lease_delayed_writes_total", "counter", meaning, report["lease_delayed_writes"])
    counters = report.get("counters", {})
    gauges = (GRANT_HELP | HANG_HELP).items()
    yield from (scalar_metric(name, "gauge", meaning, counters[name]) for name, meaning in gauges if name in counters)


def histogram_samples(histogram: Histogram) -> Iterator[Sample]:
    """Yield a histogram in Prometheus' format: cumulative buckets, the sum and the count."""
    bounds = [*(f"{bound / 1e9:g}" for bound in histogram["bounds_ns"]), "+Inf"]
    for bound, count in zip(bounds, accumulate(histogram["counts"]), strict=True):
        yield Sample({"le": bound}, count, "_bucket")
    yield Sample({}, histogram["sum_ns"] / 1e9, "_sum")
    yield Sample({}, sum(histogram["counts"]), "_count")


def peer_metrics(report: MemberStatus) -> Iterator[Family]:
    if peers := [({"peer": str(peer["id"]), "address": peer["address"]}, peer) for peer in report.get("peers", ())]:
        reached = [Sample(labels, peer["connected"]) for labels, peer in peers]
        yield Family("peer_connected", "gauge", "1 while this member is connected to the peer", reached)
        since = [Sample(labels, peer["for_s"]) for labels, peer in peers]
        yield Family("peer_state_seconds", "gauge", "how long the peer has been connected or disconnected", since)
        peer_errors = [Sample(labels | {"trouble": peer["trouble"]}, 1) for labels, peer in peers if peer["trouble"]]
        yield Family("peer_trouble", "gauge", "1 for the reason why the peer cannot be reached", peer_errors)


def counter_metrics(report: MemberStatus) -> Iterator[Family]:
    counters = sorted(report.get("counters", {}).items())
    if lapses := [(name.removeprefix("lapses_"), count) for name, count in counters if name.startswith("lapses_")]:
        meaning = "leases that ended: at their deadline, or withdrawn by the leader"
        yield labelled_metric("lease_lapses_total", "counter", meaning, "cause", lapses)
    yield from (
        scalar_metric(f"{name}_total", "counter", COUNTER_HELP[name], n) for name, n in counters if name in COUNTER_HELP
    )
    for name, value in sorted(report.get("fences", {}).items()):
        yield scalar_metric(
            f"fence_{name}_total", "counter", f"test load of --exercise: {FENCE_HELP.get(name, name)}", value
        )


def client_metrics(report: MemberStatus) -> Iterator[Family]:
    for name, value in sorted(report.get("redis", {}).items()):
        if name == "clients":
            yield scalar_metric("redis_clients", "gauge", "Redis clients connected now", value)
        else:
            yield scalar_metric(f"redis_{name}_total", "counter", REDIS_HELP.get(name, name.replace("_", " ")), value)
    for name, value in report.get("dynamodb", {}).items():
        meaning = "records kept in DynamoDB streams" if name == "stream_records" else "memory used by stream records"
        yield scalar_metric(f"dynamodb_{name}", "gauge", meaning, value)
    if threads := list(enumerate(report.get("redis_threads", ()), 1)):
        for name, kind, meaning, field, unit in (
            ("clients", "gauge", "Redis clients connected now, by the thread that serves them", "clients", 1),
            ("commands_total", "counter", "Redis commands, by the thread that served them", "commands", 1),
            ("busy_seconds_total", "counter", "time that a thread for Redis clients was busy", "busy_ns", 1e9),
        ):
            values = ((number, thread[field] / unit) for number, thread in threads)
            yield labelled_metric(f"redis_thread_{name}", kind, meaning, "thread", values)
    quantiles = [
        Sample({"call": call, "quantile": share}, summary[field] / 1e9)
        for call, summary in sorted(report.get("latencies", {}).items())
        for share, field in (("0.5", "p50_ns"), ("0.99", "p99_ns"))
        if field in summary
    ]
    if quantiles:
        meaning = "latency of the most recent calls made by the --exercise test load"
        yield Family("latency_seconds", "gauge", meaning, quantiles)
