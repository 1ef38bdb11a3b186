"""Builds the guard table, which shows that each guard (a safety mechanism) prevents the hazard it was designed for.

Each hazard's scenario is run with and without its guard. For hazards that cannot be simulated, the table explains why
and lists the tests that cover them instead. Hazard ids such as H09 refer to docs/internals/lease-safety.md.

    rows = table()
    print(render(rows))
    assert all(row.as_expected for row in rows)

A row is checked in three steps. First, with the guard on, no run may find a violation. Second, with the guard off, one
of the expected invariants must fail within `Scenario.seeds` runs. Third, if `Scenario.history` is set, runs with both
the guard and the invariant checks off must produce a non-linearizable client history.
"""

import dataclasses
import time
from dataclasses import dataclass
lazy from collections.abc import Callable, Iterable, Sequence

from tenure.sim.grant_scenarios import FROZEN_HOLDER
from tenure.sim.scenarios import FROZEN_LEADER, SCENARIOS, Scenario
from tenure.sim.simulation import InvariantViolation, Simulation, StaleHistory

__all__ = [
    "HAZARDS",
    "WITH_GUARD_SEEDS",
    "Elsewhere",
    "Row",
    "judge",
    "names",
    "render",
    "render_row",
    "summary",
    "table",
]

WITH_GUARD_SEEDS = 8


@dataclass(frozen=True)
class Elsewhere:
    """A hazard that cannot be simulated. Records the reason, and the tests that cover the hazard instead."""

    hazard: str
    reason: str
    tests: tuple[str, ...] = ()


_HOSTILE = "tests/unit/net/test_hostile_peers.py::"
_COORDINATOR = "tests/unit/coordinator/test_coordinator.py::"
HAZARDS: dict[str, Elsewhere] = {
    "H21": Elsewhere(
        "index and lease read from different leaderships",
        "defence in depth: readers load `applied` after the lease word, and read data after both. If the two loads"
        " were swapped, the data would still be recent enough; only the returned index could predate the call.",
    ),
    "H24": Elsewhere(
        "the commit index is not durable",
        "defence in depth: a stored commit index is a lower bound on the true one, so code that uses it can lag but is"
        " never wrong. Reads also wait for an entry of the leader's own term (H13), regardless of the stored index.",
    ),
    "H25": Elsewhere(
        "coalesced or hibernating heartbeats say nothing about a group",
        "nothing to switch off: each group has its own promise, promise recipient, lease word and heartbeats,"
        " and no group hibernates. A change that shares heartbeats between groups must add its own scenario.",
    ),
    "H28": Elsewhere(
        "copied directories give two members one identity",
        "concerns the handshake between hosts, below the simulated network",
        (
            f"{_HOSTILE}test_h28_a_copied_directory_is_refused_while_the_original_runs",
            f"{_HOSTILE}test_h28_higher_start_counter_supersedes_the_earlier_process",
        ),
    ),
    "H30": Elsewhere(
        "a Python callback runs seconds after the engine's check",
        "concerns the Python layer of coordinators, which the simulator does not have",
        (f"{_COORDINATOR}test_h30_deposed_leader_gets_no_lease_if_callback_is_late",),
    ),
    "H31": Elsewhere(
        "a forked child reads a copy of the lease word",
        "concerns processes, which the simulator does not have",
        ("tests/unit/core/test_lease.py::test_h31_leases_are_closed_in_a_forked_child",),
    ),
    "H33": Elsewhere(
        "the first member of a group that grew loses its disk and starts a single-member group",
        "undetectable until the two groups meet; the test checks that neither then takes over the other's log",
        ("tests/unit/raft/test_founding.py::test_h33_messages_from_a_recreated_group_are_rejected",),
    ),
    "H47": Elsewhere(
        "a holder returns a key that another client saw expire",
        "needs a store whose own clock is behind the log that it has received, which only the unit tests have",
        ("tests/unit/store/test_grant_reads.py::test_h47_unapplied_timestamp_blocks_reads_of_expiring_keys",),
    ),
}
_STORE = "tests/unit/store/"
_MIXED_VERSIONS = "tests/faults/test_mixed_versions.py::"
_VERSIONS = "tests/integration/engine/test_versions.py::"
_LEADER_FAILURE = "tests/integration/redis/test_leader_failure.py::"
HAZARDS |= {
    "S02": Elsewhere(
        "an atomic write is half undone, or changes the tree and not the log",
        "nothing to switch off: every run with a store compares the members' states at every index. The leader's"
        " state comes from its own writes, and the others' from the log",
        (f"{_STORE}test_store.py::test_follower_matches_leader_under_random_writes_and_failovers",),
    ),
    "S03": Elsewhere(
        "two atomic writes share a version, and an update is lost",
        "nothing to switch off: the simulated bank workload sends transactions that depend on versions",
        (
            f"{_STORE}test_transaction.py::test_transaction_conflicts_only_if_a_key_it_read_changed",
            "tests/integration/api/test_serializability.py",
        ),
    ),
    "S08": Elsewhere(
        "a large atomic write is partially visible",
        "an atomic write is one entry, however large: in runs with a store, "
        "every read checks three keys that were written together",
        ("tests/simulation/test_store.py::test_store_invariants_hold_in_each_profile",),
    ),
    "S09": Elsewhere(
        "a new kind of effect reaches an old build",
        "needs two different builds: a new kind of effect is written only once all members support it",
        (
            f"{_MIXED_VERSIONS}test_new_log_effect_is_not_used_until_all_members_are_upgraded",
            f"{_VERSIONS}test_upgrade_trial_continues_across_restarts",
        ),
    ),
    "S10": Elsewhere(
        "a key that was reported as expired comes back",
        "needs control over each member's clock, which only the unit tests have",
        (f"{_STORE}test_time.py::test_expired_key_never_reappears_despite_clock_skew_and_failover",),
    ),
    "S12": Elsewhere(
        "a blocked request is served twice or lost when leadership moves",
        "the simulator's clients never block on keys",
        ("tests/integration/redis/test_blocking.py::test_every_element_is_delivered_once_during_leadership_transfers",),
    ),
    "S13": Elsewhere(
        "one wrong evaluation stops the members that hold the right data",
        "nothing evaluates wrongly in the simulator: divergence from the leader is tested with real members",
        ("tests/integration/engine/test_divergence.py::test_diverged_follower_stops_and_logs_the_error",),
    ),
    "S15": Elsewhere(
        "a request that a lost leader executed is reported as refused by its successors",
        "the simulator's clients contact members directly, so no request is forwarded",
        (f"{_LEADER_FAILURE}test_forwarded_write_that_times_out_without_a_leader_has_unknown_outcome",),
    ),
    "S16": Elsewhere(
        "a retried read sees a later write from its own connection",
        "the simulator's clients have one request in flight at a time",
        (
            f"{_LEADER_FAILURE}test_retried_read_does_not_see_later_writes_of_its_pipeline",
            f"{_LEADER_FAILURE}test_read_on_deposed_leader_succeeds_if_the_following_write_commits",
        ),
    ),
    "S17": Elsewhere(
        "elapsed time is lost when all processes restart, or all machines were off",
        "nothing to switch off: the time is recovered from the directory and the wall clocks",
        ("tests/simulation/test_group_time.py::test_s17_idle_time_and_downtime_count_towards_the_group_time",),
    ),
    "S18": Elsewhere(
        "something in the store depends on one machine's wall clock",
        "DynamoDB's tables are not part of the simulated store",
        ("tests/unit/dynamodb/test_date.py",),
    ),
}
UNGUARDED_HAZARDS = {"H09": ("the leader's", FROZEN_LEADER), "H48": ("a holder's", FROZEN_HOLDER)}


@dataclass(frozen=True, kw_only=True)
class Row:
    """One hazard's row of the guard table. If nothing was run, `runs_with` is 0 and `reason` says why."""

    id: str
    hazard: str
    world: str = ""
    runs_with: int = 0
    found_with: str = ""  # a violation found with the guard on; must stay empty
    lease_reads_with: int = 0
    breaks: str = ""  # what failed without the guard
    seed: int = 0  # the first seed that failed, counted from 1
    # The first seed that produced a non-linearizable history with the invariant checks off.
    history_seed: int = 0
    history_wanted: bool = False
    reason: str = ""
    tests: tuple[str, ...] = ()
    seconds: float = 0.0

    @property
    def as_expected(self) -> bool:
        """Whether runs pass with the guard and fail without it."""
        if not self.runs_with:
            return bool(self.reason)
        return not self.found_with and self.seed > 0 and (self.history_seed > 0 or not self.history_wanted)

    def as_json(self) -> dict[str, object]:
        """Return the fields and `as_expected` as JSON-compatible data."""
        return {**dataclasses.asdict(self), "seconds": round(self.seconds, 3), "as_expected": self.as_expected}


def find_failing_seed(scenario: Scenario, name: str, *, invariants: bool) -> tuple[int, str]:
    """Try seeds with the guard off. Returns the first expected failure as (seed, violation), or `(0, "")` if none."""
    for seed in range(1, scenario.seeds + 1):
        report = scenario.play(name, seed, guarded=False, invariants=invariants)
        for violation in report.violations:
            if isinstance(violation, StaleHistory) and not invariants:
                return seed, str(violation)
            if isinstance(violation, InvariantViolation) and violation.what in scenario.breaks:
                return seed, violation.what
    return 0, ""


def judge(name: str, *, seeds: int = WITH_GUARD_SEEDS) -> Row:
    """Compute a hazard's row. For a hazard with no guard (H09, H48), only check that the failure is detected."""
    begun = time.perf_counter()
    if name in HAZARDS:
        elsewhere = HAZARDS[name]
        return Row(id=name, hazard=elsewhere.hazard, reason=elsewhere.reason, tests=elsewhere.tests)
    if name in UNGUARDED_HAZARDS:
        return _check_frozen_clock(name, begun)
    scenario = SCENARIOS[name]
    history_seed, history_violation = (
        find_failing_seed(scenario, name, invariants=False) if scenario.history else (0, "")
    )
    seed, breaks = (
        find_failing_seed(scenario, name, invariants=True) if scenario.breaks else (history_seed, history_violation)
    )
    # Include the seeds that expose the fault, because the earlier ones would also pass with a broken guard.
    guarded_seeds = sorted({*range(1, seeds + 1), seed, history_seed} - {0})
    found_with, lease_reads = "", 0
    for guarded_seed in guarded_seeds:
        report = scenario.play(name, guarded_seed, guarded=True)
        lease_reads += report.counters["lease_reads"] + report.counters["grant_reads"]
        if not report.ok and not found_with:
            found_with = report.explain()
    return Row(
        id=name,
        hazard=scenario.hazard,
        world=scenario.idea,
        runs_with=len(guarded_seeds),
        found_with=found_with,
        lease_reads_with=lease_reads,
        breaks=breaks,
        seed=seed,
        history_seed=history_seed,
        history_wanted=scenario.history,
        seconds=time.perf_counter() - begun,
    )


def _check_frozen_clock(name: str, begun: float) -> Row:
    whose, profile = UNGUARDED_HAZARDS[name]

    def report_of(invariants: bool) -> tuple[int, str]:
        for seed in range(1, 11):
            report = Simulation(seed, profile, invariants=invariants).run(operations=10_000)
            if report.violations:
                violation = report.violations[0]
                return seed, violation.what if isinstance(violation, InvariantViolation) else str(violation)
        return 0, ""

    seed, breaks = report_of(invariants=True)
    return Row(
        id=name,
        hazard="a hypervisor stops every guest clock",
        world=f"{whose} clock stops while its process keeps running, cut off from the others",
        runs_with=1,
        breaks=breaks,
        seed=seed,
        history_seed=report_of(invariants=False)[0],
        history_wanted=True,
        reason="no guest clock can detect it and no guard helps; the reported stale read shows that the checker works",
        seconds=time.perf_counter() - begun,
    )


def names() -> list[str]:
    """Return the ids of all hazards, sorted."""
    return sorted({*SCENARIOS, *HAZARDS, *UNGUARDED_HAZARDS})


def table(
    only: Iterable[str] = (), *, seeds: int = WITH_GUARD_SEEDS, on_row: Callable[[Row], None] | None = None
) -> list[Row]:
    """Compute the rows for the hazards in `only`, or for all hazards. `on_row` is called with each finished row."""
    chosen = list(only) or names()
    unknown = set(chosen) - set(names())
    if unknown:
        raise ValueError(f"no such hazards: {', '.join(sorted(unknown))}")
    rows = []
    for name in chosen:
        rows.append(judge(name, seeds=seeds))
        if on_row is not None:
            on_row(rows[-1])
    return rows


def after(seeds: int) -> str:
    """Describe how many seeds were needed to find a violation."""
    return "in the first seed" if seeds == 1 else f"after {seeds} seeds"


def render_row(row: Row) -> str:
    """Format a row for display."""
    lines = [f"{row.id}  {row.hazard}"]
    if row.world:
        lines.append(f"     world    {row.world}")
    if row.runs_with and row.id not in UNGUARDED_HAZARDS:
        result = row.found_with.split("\n")[0] if row.found_with else "nothing found"
        reads = f", {row.lease_reads_with} reads from memory" if row.lease_reads_with else ""
        lines.append(f"     with     {result} in {row.runs_with} seeds{reads}")
    if row.runs_with:
        broken = f"{row.breaks}, {after(row.seed)}" if row.seed else "NOTHING FOUND"
        history = f"; by the history alone {after(row.history_seed)}" if row.history_seed else ""
        if row.history_wanted and not row.history_seed:
            history = "; NOTHING FOUND by the history alone"
        lines.append(f"     without  {broken}{history}")
    if row.reason:
        lines.append(f"     because  {row.reason}")
    lines.extend(f"     test     {test}" for test in row.tests)
    return "\n".join(lines)


def summary(rows: Sequence[Row]) -> str:
    """Format the table's last line, which counts the hazards and names unexpected results."""
    played = sum(bool(row.runs_with) for row in rows)
    wrong = [row.id for row in rows if not row.as_expected]
    result = f"not as expected: {', '.join(wrong)}" if wrong else "all as expected"
    return f"{len(rows)} hazards, {played} of them played, {sum(row.seconds for row in rows):.1f} s: {result}"


def render(rows: Sequence[Row]) -> str:
    """Format the whole table."""
    return "\n".join([*map(render_row, rows), summary(rows)])
