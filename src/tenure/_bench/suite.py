"""The measurements of `tenure bench`, with their goals. Printing and saving are left to the caller.

tenure and each baseline are measured alternately, so that a brief slowdown affects both. Each result comes from the
round with the median ratio between the two. All child processes are stopped before `run` returns or raises.
"""

import os
import time
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any
lazy from array import array
lazy from collections.abc import Callable, Iterator

from tenure._bench import encryption, etcd, lmdb_comparison, load, redis
from tenure._bench.etcd_clients import Clients
from tenure._bench.etcd_cluster import running_cluster
from tenure._bench.live import LiveCluster
from tenure._bench.processes import Remote
from tenure._bench.results import GET_HEADLINE, HEADLINE, Finding, Goal, Shape, finding_from_rounds, ratio_at_most
from tenure._bench.rounds import measure_rounds
from tenure._bench.skeleton_cluster import BareCluster
from tenure._bench.timing import alternating_rounds, call_ns, summarize
from tenure._core import clock
from tenure._core.applied_index import AppliedIndex
from tenure._core.fence import Fence
from tenure._core.lease import Lease
from tenure._store.machine import KeyValueMachine

PAYLOAD_BYTES = 64
CALLERS = 64
# Comparisons with Redis and etcd are skipped once this much time has passed, so that a run finishes within 90 s.
COMPARISON_CUTOFF_S = 55.0


@dataclass(frozen=True, slots=True)
class Effort:
    """Settings that control how long the benchmarks run."""

    rounds: int
    reads: int  # per round, for each kind of read
    writes: int
    lease_reads: int
    fence_rounds: int
    idle_s: float
    saturated_s: float
    encryption_rounds: int
    encryption_s: float
    apply_entries: int
    redis: redis.Load
    rounds_limit_s: float  # the time limit for starting new rounds


FULL_EFFORT = Effort(
    rounds=21,
    reads=300,
    writes=110,
    lease_reads=20_000,
    fence_rounds=201,
    idle_s=5.0,
    saturated_s=2.0,
    encryption_rounds=9,
    encryption_s=0.3,
    apply_entries=500_000,
    redis=redis.Load(requests=12_000, pipelined_requests=60_000, rounds=9, limit_s=14.0),
    rounds_limit_s=11.0,
)
SHORT_EFFORT = Effort(
    rounds=2,
    reads=60,
    writes=20,
    lease_reads=2_000,
    fence_rounds=11,
    idle_s=0.5,
    saturated_s=0.3,
    encryption_rounds=1,
    encryption_s=0.1,
    apply_entries=20_000,
    redis=redis.Load(requests=1_000, pipelined_requests=3_200, rounds=1, limit_s=0.0),
    rounds_limit_s=6.0,
)


@dataclass(slots=True)
class Report:
    """The results of a run."""

    findings: list[Finding] = field(default_factory=list)
    shapes: list[Shape] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    seconds: float = 0.0


# ------------------------------------------------------------------------------------------------------------- fences


def held_fence() -> Fence:
    """Return a fence whose lease outlasts any benchmark."""
    lease, applied = Lease(), AppliedIndex()
    lease.extend(clock.now_ns() + 10**13, lease.generation)
    applied.publish(1)
    return Fence(lease, applied)


def measure_fences(effort: Effort) -> Iterator[Finding]:
    """Time the lease check (the fence) in isolation, from Python and from compiled code."""
    count = 1_000
    fence = held_fence()
    candidates: dict[str, Callable[[], float]] = {
        "python": lambda: call_ns(fence.try_lease_read, count),
        "monotonic": lambda: call_ns(time.monotonic_ns, count),
        "compiled": lambda: load.fence_loop_ns(fence, count)[0] / count,
        "clock": lambda: load.clock_loop_ns(count)[0] / count,
    }
    samples: dict[str, list[float]] = {name: [] for name in candidates}
    for _ in range(effort.fence_rounds):
        for name, candidate in candidates.items():
            samples[name].append(candidate())
    for name, value, reference, reference_name, bound in (
        ("fence from Python", "python", "monotonic", "time.monotonic_ns()", 0.9),
        ("fence in compiled code", "compiled", "clock", "one clock reading", 1.15),
    ):
        yield finding_from_rounds(
            name,
            "ns",
            list(zip(samples[value], samples[reference], strict=True)),
            reference_name,
            goal=ratio_at_most(bound),
            floor=ratio_at_most(bound),
            samples=summarize(samples[value]),
            reference_samples=summarize(samples[reference]),
            note="samples are means of 1000 calls",
        )


# ------------------------------------------------------------------------------------------------------- live cluster


def measure_headlines(live: LiveCluster, directory: Path, effort: Effort) -> Iterator[Finding]:
    """Compare lease reads with ReadIndex, and `get` on the leader and a follower with `get` without leases."""
    note = "the kernel chooses the cores"
    turns = live.call_leader("lease_against_read_index", effort.fence_rounds, 1.5)
    yield finding_from_rounds(HEADLINE, "ns", turns, "ReadIndex", note=note)
    without_leases = LiveCluster(directory, PAYLOAD_BYTES, reads="read_index")
    try:
        for cluster in (live, without_leases):
            cluster.call_leader("set_flag")
        by_read_index = partial(without_leases.call_leader, "median_get_ns", 30)
        on_leader, on_follower = (
            list(alternating_rounds(effort.fence_rounds, 1.5, side, by_read_index))
            for side in (partial(live.call_leader, "get_ns", 1_000), partial(live.call_follower, "median_get_ns", 30))
        )
    finally:
        without_leases.close()
    yield finding_from_rounds(GET_HEADLINE, "ns", on_leader, "ReadIndex", note=note)
    turns = [(ours / 1e3, theirs / 1e3) for ours, theirs in on_follower]
    yield finding_from_rounds("kv.get(), follower, p50", "us", turns, "ReadIndex", note=note)
    yield Finding("kv.get(max_age=0.5), follower", live.call_follower("recent_get_ns", 10 * effort.reads), "ns")


def measure_lease(live: LiveCluster, effort: Effort, report: Report) -> None:
    """Time lease reads and `get` on the leader of a live cluster."""
    fence, whole, get, compiled, monotonic = live.call_leader("lease_rounds", effort.fence_rounds, 1_000)
    each: array[int] = live.call_leader("lease_reads", effort.lease_reads)
    for name, values, samples, note in (
        (
            "lease_read(), live leader",
            whole,
            summarize(each),
            "samples are single calls, each including a clock reading",
        ),
        ("try_lease_read(), live leader", fence, None, None),
    ):
        turns, bound = list(zip(values, monotonic, strict=True)), ratio_at_most(0.9)
        report.findings.append(
            finding_from_rounds(
                name, "ns", turns, "time.monotonic_ns()", goal=bound, floor=bound, samples=samples, note=note
            )
        )
    for name, values, references, reference_name, goal in (
        ("kv.get(), live leader", get, monotonic, "time.monotonic_ns()", ratio_at_most(4.0)),
        ("read through the C interface", compiled, get, "kv.get()", ratio_at_most(0.6)),
    ):
        turns = list(zip(values, references, strict=True))
        report.findings.append(finding_from_rounds(name, "ns", turns, reference_name, goal=goal))
    report.shapes.append(Shape("lease read", list(each)))


def measure_grant_holder(directory: Path, effort: Effort) -> Finding:
    """Compare `get` on a follower that holds a grant with `get` on its leader."""
    live = LiveCluster(directory, PAYLOAD_BYTES, reads="everywhere")
    try:
        live.call_leader("set_flag")
        live.call_follower("await_grant")
        sides = (partial(side, "get_ns", 1_000) for side in (live.call_follower, live.call_leader))
        turns = list(alternating_rounds(effort.fence_rounds, 1.0, *sides))
    finally:
        live.close()
    return finding_from_rounds("kv.get(), follower with a grant", "ns", turns, "on its leader", goal=ratio_at_most(1.3))


def measure_lmdb(live: LiveCluster, directory: Path, effort: Effort, report: Report) -> None:
    """Compare `get` on the leader with an LMDB read, if LMDB is installed."""
    skip_reason = lmdb_comparison.reason_to_skip()
    if skip_reason is not None:
        report.skipped.append(skip_reason)
        return
    turns = live.call_leader("gets_beside_lmdb", str(directory), effort.fence_rounds, 1_000)
    report.findings.append(finding_from_rounds("kv.get(), beside LMDB", "ns", turns, "py-lmdb"))


def measure_saturation(live: LiveCluster, effort: Effort) -> Iterator[Finding]:
    """Measure the write throughput of 64 compiled callers."""
    live.call_leader("saturate", CALLERS, 0.1)
    outcome: dict[str, Any] = live.call_leader("saturate", CALLERS, effort.saturated_s)
    if outcome["failed"] or not outcome["batches"]:
        raise RuntimeError(f"{outcome['failed']} writes failed under load")
    samples = summarize(outcome["latencies_ns"])
    yield Finding(
        f"writes per fdatasync, {CALLERS} callers",
        outcome["completed"] / outcome["batches"],
        "writes",
        goal=Goal("value", ">=", 20.0),
        floor=Goal("value", ">=", 20.0),
        note=f"{outcome['completed']} writes in {outcome['batches']} syncs of the leader's log",
    )
    yield Finding(
        f"durable writes, {CALLERS} callers",
        outcome["completed"] / outcome["elapsed_ns"] * 1e9,
        "writes/s",
        note=f"p50 {samples.p50 / 1e6:.2f} ms, p99 {samples.p99 / 1e6:.2f} ms",
    )


def measure_services(live: LiveCluster, effort: Effort) -> Iterator[Finding]:
    """Compare transaction and watch latency with a plain write, and time a key listing, from one Python caller."""
    timings: dict[str, array[int]] = live.call_leader("services", effort.writes)
    write = summarize(timings["write"])
    for name, kind, goal in (
        ("transaction over one key", "transaction", None),
        ("a change until its watcher has it", "watched", ratio_at_most(1.2)),
    ):
        samples = summarize(timings[kind])
        yield Finding(
            name,
            samples.p50 / 1e3,
            "us",
            reference=write.p50 / 1e3,
            reference_name="a write",
            goal=goal,
            samples=samples,
            reference_samples=write,
        )
    yield Finding("listing, each key", live.call_leader("listing_ns"), "ns")


def measure_idle(live: LiveCluster, effort: Effort) -> Finding:
    """Measure the processor time of three idle members."""
    time.sleep(min(0.5, effort.idle_s))
    begin, before = time.monotonic_ns(), live.call_all("cpu_ns")
    time.sleep(effort.idle_s)
    after, end = live.call_all("cpu_ns"), time.monotonic_ns()
    used = sum(after) - sum(before)
    bound = Goal("value", "<=", 2.0)
    return Finding(
        "idle, three members",
        100 * used / (end - begin),
        "% of a core",
        goal=bound,
        floor=bound,
        note=f"{effort.idle_s:g} s",
    )


def measure_redis(live: LiveCluster, directory: Path, effort: Effort, report: Report, began: float) -> None:
    """Compare the leader's Redis front end with a stand-alone server, if one is installed."""
    skip_reason = redis.missing()
    if skip_reason is not None:
        report.skipped.append(skip_reason)
        return
    port: int = live.call_leader("redis_port")
    with redis.running_stand_alone(directory) as peer:
        for finding in redis.compare(port, live.processes, peer, effort.redis):
            report.findings.append(finding)
            if time.monotonic() - began > COMPARISON_CUTOFF_S:
                report.skipped.append(f"Redis side by side after {finding.name!r}: this machine is too busy now")
                return
        report.findings.append(redis.compare_under_writes(port, peer, effort.redis))


def measure_etcd(live: LiveCluster, directory: Path, effort: Effort, report: Report, began: float) -> None:
    """Compare the leader's durable writes with etcd's, if etcd is installed."""
    skip_reason = etcd.reason_to_skip_writes()
    if skip_reason is not None:
        report.skipped.append(skip_reason)
        return
    if time.monotonic() - began > COMPARISON_CUTOFF_S:
        report.skipped.append("etcd side by side: this machine is too busy now")
        return
    with running_cluster(directory) as peer:
        report.findings.extend(etcd.compare(live, Clients(peer, directory, PAYLOAD_BYTES), effort.redis))


# -------------------------------------------------------------------------------------------------------------- apply


class Applier:
    """Applies entries in a separate process, so that its memory use can be measured."""

    KEY_BYTES = 16

    def apply(self, entries: int, seed: int, singly: bool) -> tuple[float, float, float]:
        """Apply writes of distinct random keys to an empty store.

        Returns entries per second of elapsed time, entries per second of CPU time, and overhead bytes per key.
        """
        commands = load.evaluated(entries, value_bytes=PAYLOAD_BYTES, key_space=4 * entries, seed=seed, distinct=True)
        before = resident_bytes()
        machine = KeyValueMachine()
        began_ns = time.thread_time_ns()
        spent_ns = load.apply_all(machine, commands, singly=singly)
        used_ns = time.thread_time_ns() - began_ns
        grown = resident_bytes() - before
        if machine.count() != entries:
            raise RuntimeError(f"expected {entries} keys after applying the entries, but found {machine.count()}")
        return entries / spent_ns * 1e9, entries / used_ns * 1e9, grown / entries - self.KEY_BYTES - PAYLOAD_BYTES

    def fill_map(self, entries: int, seed: int) -> float:
        """Measure insertions per second into a `std::map`."""
        return entries / load.ordered_map_ns(entries, value_bytes=PAYLOAD_BYTES, key_space=4 * entries, seed=seed) * 1e9

    def close(self) -> None:
        """Do nothing; an applier holds no resources."""


def resident_bytes() -> int:
    """Return this process's resident set size."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")


def call_new_applier(method: str, *arguments: object) -> Any:
    """Call a method of `Applier` in a new process, so that no run reuses the heap of an earlier one."""
    applier = Remote("applier", Applier)
    try:
        return applier.call(method, *arguments)
    finally:
        applier.close()


def measure_apply(effort: Effort) -> Iterator[Finding]:
    """Measure the apply loop's speed, and the memory overhead per key."""
    rates: list[tuple[float, float]] = []
    single_rates: list[float] = []
    undisturbed: list[float] = []
    overheads: list[float] = []
    for turn in range(3):
        rate, by_processor_time, overhead = call_new_applier("apply", effort.apply_entries, turn + 1, False)
        rates.append((rate / 1e6, call_new_applier("fill_map", effort.apply_entries, turn + 1) / 1e6))
        single_rates.append(call_new_applier("apply", effort.apply_entries, turn + 1, True)[0] / 1e6)
        undisturbed.append(by_processor_time / 1e6)
        overheads.append(overhead)
    yield finding_from_rounds(
        "apply loop, native machine",
        "million/s",
        rates,
        "std::map",
        goal=Goal("ratio", ">=", 2.0),
        floor=Goal("ratio", ">=", 1.0),
        note=f"a backlog of {effort.apply_entries} distinct random keys, decoded from log bytes; by processor time "
        f"{median(undisturbed):.2f}, best {max(undisturbed):.2f}",
    )
    yield Finding(
        "apply loop, entries that come singly",
        median(single_rates),
        "million/s",
        note="the same entries; readers are shown the state after each",
    )
    yield Finding(
        "memory overhead a key",
        median(overheads),
        "bytes",
        goal=Goal("value", "<=", 60.0),
        note=f"resident growth less {Applier.KEY_BYTES} bytes of key and {PAYLOAD_BYTES} of value",
    )


# ---------------------------------------------------------------------------------------------------------------- all


def run(
    effort: Effort,
    directory: Path | None = None,
    progress: Callable[[str, float], None] | None = None,
    *,
    busy_poll_s: float | None = None,
) -> Report:
    """Run all benchmarks, and return a report.

    Args:
        effort: how long to run each benchmark, such as `FULL_EFFORT` or `SHORT_EFFORT`.
        directory: the parent of the members' temporary directories, on the disk to be measured.
        progress: called with the name of the current step and the fraction completed.
        busy_poll_s: the value of `Config.busy_poll_s` for the members.
    """
    announce = progress or (lambda what, done: None)
    began = time.monotonic()
    report = Report()
    announce("fence", 0.0)
    report.findings.extend(measure_fences(effort))
    with TemporaryDirectory(prefix="tenure-bench-", dir=directory) as folder:
        announce("starting three members and the skeleton", 0.06)
        live = LiveCluster(Path(folder), PAYLOAD_BYTES, busy_poll_s=busy_poll_s)
        try:
            announce("idle members", 0.12)
            idle = measure_idle(live, effort)
            announce("lease reads", 0.28)
            report.findings[:0] = measure_headlines(live, Path(folder) / "read-index", effort)
            measure_lease(live, effort, report)
            measure_lmdb(live, Path(folder) / "lmdb", effort, report)
            report.findings.append(measure_grant_holder(Path(folder) / "grants", effort))
            bare = BareCluster(Path(folder), PAYLOAD_BYTES)
            try:
                done = iter(0.32 + 0.38 * (turn + 1) / effort.rounds for turn in range(effort.rounds))
                announce("quorum rounds and durable writes", 0.32)
                compared = measure_rounds(
                    live,
                    bare,
                    rounds=effort.rounds,
                    reads=effort.reads,
                    writes=effort.writes,
                    limit_s=effort.rounds_limit_s,
                    step=lambda: announce("quorum rounds and durable writes", next(done)),
                )
                report.findings.extend(compared.findings)
                report.shapes.extend(compared.shapes)
            finally:
                bare.close()
            announce("saturated writes", 0.7)
            report.findings.extend(measure_saturation(live, effort))
            announce("transactions, watching, listing", 0.74)
            report.findings.extend(measure_services(live, effort))
            announce("members that share a secret", 0.75)
            report.findings.extend(
                encryption.compare(
                    live,
                    Path(folder) / "secure",
                    payload_bytes=PAYLOAD_BYTES,
                    rounds=effort.encryption_rounds,
                    reads=effort.reads,
                    callers=CALLERS,
                    seconds=effort.encryption_s,
                )
            )
            announce("Redis", 0.8)
            measure_redis(live, Path(folder), effort, report, began)
            announce("etcd", 0.88)
            measure_etcd(live, Path(folder), effort, report, began)
        finally:
            live.close()
    announce("apply loop", 0.92)
    report.findings.extend(measure_apply(effort))
    report.findings.append(idle)
    report.seconds = time.monotonic() - began
    announce("done", 1.0)
    return report
