"""`MemberReport`: everything that one member says about itself, as JSON and as metrics in Prometheus' text format.

Building a report asks no other member. The names in the JSON and of the metrics are part of the interface:
they may be added to, never changed.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import time
from itertools import accumulate
from typing import TYPE_CHECKING, Any

from tenure._core.clock import now_ns
from tenure._version import __version__
from tenure.admin.contents import count_locks, problems_json
from tenure.admin.disk import disk_usage
from tenure.admin.latency import LeaseReadProbe
from tenure.admin.sentences import LAPSE_REASONS
from tenure.engine._runtime.full_store import fullest
from tenure.engine._runtime.memory_limit import limit_bytes, resident_bytes
from tenure.engine.native import NativeEngine
from tenure.engine.protocol import Notice, State, healthy
from tenure.errors import TenureError
from tenure.migration.unfinished import FINISH_IT, UNFINISHED, has_unfinished_import

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from tenure.coordinator.coordinator import Coordinator
    from tenure.engine.protocol import PeerInfo

__all__ = ["MemberReport", "metrics_text"]

# What each counter counts, as Prometheus and the manual show it.
GRANTS = {
    "grants_given": "on the leader: the followers whose reports each write waits for, since they hold grants",
    "awaited_holder": "on the leader: the id of the follower that a stored write is waiting for now; 0 for none",
}
COUNTERS = {
    "grant_pauses": "times that a follower was refused grants for a while, since it had delayed writes",
    "missed_ticks": "steps of the member's timers that were skipped because it was late",
    "passes": "rounds of the member's main loop",
    "late_passes": "rounds of the main loop that took longer than a tick",
    "proposals": "commands that were proposed to the group",
    "applied_entries": "log entries applied to the state machine",
    "reads": "quorum reads",
    "elections_won": "elections that this member won",
    "hashes_compared": "comparisons of this member's state with the leader's",
    "lease_renewals": "times that this member extended its lease",
}
HISTOGRAMS = {
    "lease_read": "a check of the lease from Python; only test reads are timed, 16 for each report",
    "quorum_read": "each confirmed quorum read, from when the member asks until it may answer",
    "write": "on the leader, each log entry (a batch of writes), from its proposal until it is applied",
    "log_write": "each write to this member's log file, with its wait in the queue and its sync",
}
DISK = {
    "log_bytes": "size of the log files, including the space reserved in them",
    "snapshot_bytes": "size of the snapshot files",
    "free_bytes": "free space on the file system of the member's directory",
    "size_bytes": "size of that file system",
}
STORE = {
    "used_bytes": "memory that the items of the store take; with several groups, of the fullest",
    "evictable_bytes": "about how much of that memory eviction could free",
    "limit_bytes": "above it, writes are refused: max_memory_bytes, or what the store's addresses can hold",
}
FENCES = {
    "hits": "reads that the lease covered",
    "misses": "reads that asked a quorum because no lease was valid",
    "quorum_reads": "reads that always ask a quorum",
    "writes": "acknowledged writes",
    "unknown": "writes with an unknown outcome",
    "failed": "calls that were refused",
    "stale": "reads that were older than an acknowledged write; never above 0",
}
REDIS = {
    "accepted": "Redis clients accepted",
    "refused": "Redis clients refused because there were too many",
    "commands": "Redis commands received",
    "writes": "Redis commands that were sent to the leader",
    "forwarded": "Redis writes that a follower passed to the leader",
    "lease_hits": "Redis reads that the lease covered",
    "lease_misses": "Redis reads for which no lease was valid",
    "read_index_reads": "Redis reads answered after a quorum confirmed them",
    "ended_keys": "Redis reads that found an expired key and had it removed",
    "marks": "an older name for tenure_redis_ended_keys_total",
    "keys_found": "keys that Redis reads found",
    "keys_absent": "keys that Redis reads did not find",
    "expired_keys": "expired keys that this member removed as the leader",
    "evicted_keys": "keys that this member evicted as the leader",
    "error_replies": "errors sent to Redis clients",
    "input_bytes": "bytes received from Redis clients",
    "output_bytes": "bytes sent to Redis clients",
    "unknown_outcomes": "Redis writes with an unknown outcome",
    "protocol_errors": "Redis clients closed because of a protocol error",
    "overfull": "Redis clients closed because they did not read their replies",
}


class MemberReport:
    """Reports a member's identity and status. Any thread."""

    def __init__(
        self,
        coordinator: Coordinator,
        *,
        facts: Mapping[str, Any],
        extras: Callable[[], Mapping[str, Any]] = dict,
    ) -> None:
        """Report on the engine of `coordinator`.

        Args:
            coordinator: the member.
            facts: constant fields (addresses, directory), merged into every report.
            extras: changing fields that the engine does not know, merged as well.
        """
        self.coordinator = coordinator
        self._facts = dict(facts)
        self._extras = extras
        self._started = time.monotonic()
        self._started_ns = now_ns()
        self._probe = LeaseReadProbe(coordinator.try_lease_read)

    def status(self) -> dict[str, Any]:
        """Return the full report, or what is still available if the member is closed."""
        engine = self.coordinator.engine
        report: dict[str, Any] = {
            "version": __version__,
            "pid": os.getpid(),
            "uptime_s": round(time.monotonic() - self._started, 3),
            "member_id": engine.member_id,
            "state": str(engine.state),
            "lease_clock_ns": now_ns(),
            "started_ns": self._started_ns,
            "cluster": getattr(engine, "cluster", ""),
            **self._facts,
        }
        try:
            status = engine.status()
            lease_remaining_ns = self.coordinator.lease_remaining_ns
        except TenureError:  # it was closed, perhaps since the last line
            return report | {"state": str(engine.state)}
        report |= {
            "state": str(status.state),
            "term": status.term,
            "leader": status.leader,
            "leader_address": status.leader_address,
            "commit_index": status.commit_index,
            "applied_index": status.applied_index,
            "first_index": status.first_index,
            "last_index": status.last_index,
            "lease_remaining_ns": lease_remaining_ns,
            "lease_duration_ns": getattr(engine, "lease_duration_ns", 0),
            "grant_remaining_ns": status.grant_remaining_ns,
            "failure": status.failure,
            "notices": notices_json((*status.notices, *self._import_notices())),
            "counters": dict(status.counters),
            "memory": {"resident_bytes": resident_bytes(), "limit_bytes": limit_bytes()},
        }
        with contextlib.suppress(TenureError):  # the member was closed during the request
            report["peers"] = self.peers()
        if isinstance(engine, NativeEngine):
            report |= self._measurements(engine)
        report |= self._extras()
        return report

    def _measurements(self, engine: NativeEngine) -> dict[str, Any]:
        found: dict[str, Any] = {"certificates": dict(engine.certificate_expiries)}
        if (use := fullest(group.state_machine for group in engine.groups)) is not None:
            found["store"] = {name: getattr(use, name) for name in STORE}
        with contextlib.suppress(OSError):  # the report is needed most when the disk has failed
            found["disk"] = disk_usage(engine.directory)
        with contextlib.suppress(TenureError):  # the member was closed, or has no key-value store
            history = engine.history()
            found["lapses"] = [lapse_json(one, now_ns()) for one in history["lapses"]]
            found["histograms"] = {"lease_read": self._probe.sample(), **history["histograms"]}
            found["locks_held"] = count_locks(self.coordinator)
            found |= problems_json(self.coordinator, shows_names=False)
        return found

    def peers(self) -> list[dict[str, Any]]:
        """The state of the connection to each peer; empty if the engine does not report it."""
        ask: Callable[[], Sequence[PeerInfo]] = getattr(self.coordinator.engine, "peers", tuple)
        return [dataclasses.asdict(one) | {"for_s": round(one.for_s, 3)} for one in ask()]

    def unreachable(self) -> dict[str, str]:
        """The address and the reason for each unreachable peer, by id."""
        try:
            return {str(one["id"]): f"{one['address']}: {one['trouble']}" for one in self.peers() if one["trouble"]}
        except TenureError:
            return {}

    def healthy(self) -> bool:
        """Whether this member takes part and knows a leader."""
        return healthy(self.coordinator.engine)

    def notices(self) -> list[dict[str, Any]]:
        """This member's current notices; none once it is closed."""
        try:
            return notices_json((*self.coordinator.engine.status().notices, *self._import_notices()))
        except TenureError:
            return []

    def _import_notices(self) -> tuple[Notice, ...]:
        engine = self.coordinator.engine
        with contextlib.suppress(TenureError):  # the member was closed during the request
            if has_unfinished_import(engine):
                return (Notice("unfinished_import", (engine.member_id,), f"{UNFINISHED}; {FINISH_IT}"),)
        return ()


def status_for(report: MemberReport, *, shows_names: bool) -> dict[str, Any]:
    """Return a member's status. With `shows_names`, for a reader that may see keys, its problems have their details."""
    status = report.status()
    if shows_names and "problems" in status:
        with contextlib.suppress(TenureError):  # the member was closed during the request
            status |= problems_json(report.coordinator, shows_names=True)
    return status


def notices_json(notices: Iterable[Notice]) -> list[dict[str, Any]]:
    """Format notices for reports."""
    return [{"code": one.code, "members": list(one.members), "message": one.message} for one in notices]


def lapse_json(lapse: Mapping[str, Any], clock_ns: int) -> dict[str, Any]:
    """A lapse of the lease for a report. It has ages, since other machines cannot compare this one's clock readings."""
    return {
        "ago_s": (clock_ns - lapse["began_ns"]) / 1e9,
        "duration_s": ((lapse["ended_ns"] or clock_ns) - lapse["began_ns"]) / 1e9,
        "term": lapse["term"],
        "cause": lapse["cause"],
        "reason": LAPSE_REASONS[lapse["cause"]],
        "quorum_reads": lapse["quorum_reads"],
        "next_leader": lapse["next_leader"] or None,
    }


def metrics_text(report: Mapping[str, Any]) -> str:
    """Format one member's report in Prometheus' text format."""
    lines: list[str] = []

    def add(name: str, kind: str, meaning: str, *samples: tuple[str, float]) -> None:
        lines.append(f"# HELP tenure_{name} {meaning}")
        lines.append(f"# TYPE tenure_{name} {kind}")
        lines.extend(f"tenure_{name}{labels} {value:.15g}" for labels, value in samples)

    state = report["state"]
    add("up", "gauge", "1 while the member runs", ("", float(state not in ("failed", "closed"))))
    add(
        "state",
        "gauge",
        "1 for the current state of the member, 0 for the others",
        *((f'{{state="{s}"}}', float(s == state)) for s in State),
    )
    for name, meaning in (
        ("term", "the current term"),
        ("commit_index", "the last log index that is known to be committed"),
        ("applied_index", "the last log index applied to the state machine"),
        ("last_index", "the last index of the log"),
        ("keys", "keys in the store"),
        ("locks_held", "locks and elected roles that are held"),
    ):
        if name in report:
            add(name, "gauge", meaning, ("", report[name]))
    notices = [
        (f'{{code="{one["code"]}",member="{id}"}}', 1.0) for one in report.get("notices", ()) for id in one["members"]
    ]
    if "notices" in report:
        add("notice", "gauge", "1 for each problem that a member has; /status explains it", *sorted(set(notices)))
    if counts := [(f'{{kind="{kind}"}}', count) for kind, count in report.get("problem_counts", {}).items()]:
        add("problems", "gauge", "problems that the group's running processes report; /status lists them", *counts)
    for name, value in report.get("memory", {}).items():
        meaning = "memory that the process uses" if name == "resident_bytes" else "memory that the process may use"
        add(f"memory_{name}", "gauge", meaning, ("", value))
    for name, value in report.get("store", {}).items():
        add(f"store_{name}", "gauge", STORE[name], ("", value))
    for name, value in report.get("disk", {}).items():
        add(f"disk_{name}", "gauge", DISK[name], ("", value))
    expiries = [(f'{{file="{escaped(file)}"}}', at) for file, at in report.get("certificates", {}).items()]
    if expiries:
        add("certificate_expiry_timestamp_seconds", "gauge", "when the certificate expires, in Unix time", *expiries)
    for name, histogram in report.get("histograms", {}).items():
        add(f"{name}_duration_seconds", "histogram", HISTOGRAMS[name], *histogram_samples(histogram))
    if "lease_remaining_ns" in report:
        remaining = report["lease_remaining_ns"] / 1e9
        add(
            "lease_remaining_seconds",
            "gauge",
            "how long the lease remains valid; 0 without a lease",
            ("", remaining),
        )
    if "grant_remaining_ns" in report:
        remaining = report["grant_remaining_ns"] / 1e9
        add(
            "grant_remaining_seconds",
            "gauge",
            "how long this follower's grant remains valid; 0 without one",
            ("", remaining),
        )
    for name, meaning in GRANTS.items():
        if name in report.get("counters", {}):
            add(name, "gauge", meaning, ("", report["counters"][name]))
    peers = [(f'peer="{one["id"]}",address="{one["address"]}"', one) for one in report.get("peers", ())]
    if peers:
        reached = ((f"{{{label}}}", float(one["connected"])) for label, one in peers)
        add("peer_connected", "gauge", "1 while this member is connected to the peer", *reached)
        since = ((f"{{{label}}}", one["for_s"]) for label, one in peers)
        add("peer_state_seconds", "gauge", "how long the peer has been connected or disconnected", *since)
        troubles = [(f'{{{label},trouble="{one["trouble"]}"}}', 1.0) for label, one in peers if one["trouble"]]
        add("peer_trouble", "gauge", "1 for the reason why the peer cannot be reached", *troubles)
    lapses = {name.removeprefix("lapses_"): n for name, n in report.get("counters", {}).items() if is_lapse(name)}
    if lapses:
        samples = ((f'{{cause="{cause}"}}', float(count)) for cause, count in sorted(lapses.items()))
        add(
            "lease_lapses_total",
            "counter",
            "leases that ended: at their deadline, or withdrawn by the leader",
            *samples,
        )
    for name, value in sorted(report.get("counters", {}).items()):
        if name in COUNTERS:
            add(f"{name}_total", "counter", COUNTERS[name], ("", value))
    for name, value in sorted(report.get("fences", {}).items()):
        add(f"fence_{name}_total", "counter", f"test load of --exercise: {FENCES.get(name, name)}", ("", value))
    for name, value in sorted(report.get("redis", {}).items()):
        if name == "clients":
            add("redis_clients", "gauge", "Redis clients connected now", ("", value))
        else:
            add(f"redis_{name}_total", "counter", REDIS.get(name, name.replace("_", " ")), ("", value))
    for name, value in report.get("dynamodb", {}).items():
        meaning = "records kept in DynamoDB streams" if name == "stream_records" else "memory that these records take"
        add(f"dynamodb_{name}", "gauge", meaning, ("", value))
    threads = [(f'{{thread="{number}"}}', one) for number, one in enumerate(report.get("redis_threads", ()), 1)]
    if threads:
        clients = ((label, one["clients"]) for label, one in threads)
        add("redis_thread_clients", "gauge", "Redis clients connected now, by the thread that serves them", *clients)
        commands = ((label, one["commands"]) for label, one in threads)
        add("redis_thread_commands_total", "counter", "Redis commands, by the thread that served them", *commands)
        busy = ((label, one["busy_ns"] / 1e9) for label, one in threads)
        add("redis_thread_busy_seconds_total", "counter", "time that a thread for Redis clients was busy", *busy)
    quantiles = [
        (f'{{call="{call}",quantile="{share}"}}', found[field] / 1e9)
        for call, found in sorted(report.get("latencies", {}).items())
        for share, field in (("0.5", "p50_ns"), ("0.99", "p99_ns"))
        if field in found
    ]
    if quantiles:
        add("latency_seconds", "gauge", "latency of the most recent calls of the test load of --exercise", *quantiles)
    return "\n".join(lines) + "\n"


def histogram_samples(histogram: Mapping[str, Any]) -> Iterator[tuple[str, float]]:
    """A histogram as Prometheus wants it: cumulative buckets, the sum and the count."""
    bounds = [*(f"{bound / 1e9:g}" for bound in histogram["bounds_ns"]), "+Inf"]
    for bound, count in zip(bounds, accumulate(histogram["counts"]), strict=True):
        yield f'_bucket{{le="{bound}"}}', count
    yield "_sum", histogram["sum_ns"] / 1e9
    yield "_count", sum(histogram["counts"])


def escaped(text: str) -> str:
    """Text as the value of a label."""
    return text.encode(errors="replace").decode().replace("\\", r"\\").replace('"', r"\"").replace("\n", r"\n")


def is_lapse(counter: str) -> bool:
    """Whether this counter counts leases that ended."""
    return counter.startswith("lapses_")
