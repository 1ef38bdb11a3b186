"""Builds the per-group fields and the totals in the report of a multi-group host.

A report's top-level term, leader, indexes and lease describe the first group. The `groups` field has these values for
every group.
"""

from typing import Any
lazy from collections.abc import Iterable, Sequence

from tenure._observation.leased_prefixes import describe_prefixes
from tenure._store.lease_control import client_leases_of
from tenure._store.machine import KeyValueMachine
from tenure.admin.member_metrics import COUNTER_HELP
from tenure.engine.protocol import Notice, State
lazy from tenure._observation.schema import GroupState, Histogram, MemberDetails, ObservedMember
lazy from tenure.engine.group import GroupEngine
lazy from tenure.engine.protocol import Status

__all__ = ["client_leases_json", "groups_json", "leaderless_notices", "merge_histories", "sum_read_counts"]

HOST_GAUGES = {"passes", "late_passes", "missed_ticks"}  # host-wide counters, which must not be summed over groups
SUMMED_COUNTERS = {
    *COUNTER_HELP,
    "lapses_deadline",
    "lapses_withdrawn",
    "grants_given",
    "snapshots",
    "forwarded",
} - HOST_GAUGES
MAX_LAPSES = 16
MAX_LISTED_GROUPS = 8


def groups_json(groups: Sequence[GroupEngine]) -> ObservedMember:
    """Return the report fields that cover all groups. The host is reported as failed if any group has failed."""
    statuses = [group.status() for group in groups]
    counters = dict(statuses[0].counters)
    counters |= {name: sum(status.counters[name] for status in statuses) for name in SUMMED_COUNTERS & counters.keys()}
    counters["awaited_holder"] = max(status.counters["awaited_holder"] for status in statuses)
    fields: ObservedMember = {"groups": [group_json(status) for status in statuses], "counters": counters}
    failed = next((status for status in statuses if status.state is State.FAILED), None)
    return fields if failed is None else fields | {"state": str(failed.state), "failure": failed.failure}


def group_json(status: Status) -> GroupState:
    return {
        "state": str(status.state),
        "term": status.term,
        "leader": status.leader,
        "commit_index": status.commit_index,
        "applied_index": status.applied_index,
        "lease_remaining_ns": status.lease_remaining_ns,
        "grant_remaining_ns": status.grant_remaining_ns,
    }


def leaderless_notices(groups: Sequence[GroupEngine]) -> tuple[Notice, ...]:
    """Return a notice if any group on a multi-group host has no leader."""
    numbers = [str(number) for number, group in enumerate(groups) if group.leader is None]
    if len(groups) < 2 or not numbers:
        return ()
    own, listed = (
        groups[0].member_id,
        ", ".join(numbers[:MAX_LISTED_GROUPS]) + (", ..." if numbers[MAX_LISTED_GROUPS:] else ""),
    )
    message = (
        f"member {own} has no leader in {len(numbers)} of its {len(groups)} groups ({listed}), so calls on their "
        "keys are blocked; if this persists, start the missing members, or check the network"
    )
    return (Notice("groups_without_leader", (own,), message),)


def merge_histories(groups: Sequence[GroupEngine]) -> dict[str, Any]:
    """Merge `GroupEngine.history` across groups. With several groups, each lease lapse gets a `group` field."""
    histories = [group.history() for group in groups]
    if len(histories) == 1:
        return histories[0]
    lapses = [lapse | {"group": number} for number, history in enumerate(histories) for lapse in history["lapses"]]
    return {
        "lapses": sorted(lapses, key=lambda lapse: lapse["began_ns"])[-MAX_LAPSES:],
        "histograms": {
            name: sum_histograms([history["histograms"][name] for history in histories])
            for name in histories[0]["histograms"]
        },
    }


def sum_histograms(histograms: Sequence[Histogram]) -> Histogram:
    counts = column_sums(histogram["counts"] for histogram in histograms)
    return {**histograms[0], "counts": counts, "sum_ns": sum(histogram["sum_ns"] for histogram in histograms)}


def sum_read_counts(groups: Sequence[GroupEngine]) -> dict[str, dict[str, int]]:
    """Return the lease hits and misses, counted separately for local Python calls and DynamoDB requests."""
    python = column_sums(group._core.fence.read_counts() for group in groups)
    dynamodb = column_sums((group._dynamodb_reads.hits, group._dynamodb_reads.misses) for group in groups)
    return {
        name: {"hits": hits, "misses": misses} for name, (hits, misses) in (("python", python), ("dynamodb", dynamodb))
    }


def client_leases_json(groups: Sequence[GroupEngine], first_group: int) -> MemberDetails:
    """Describe clients' leases in the groups that this member leads. `first_group` is the number of `groups[0]`."""
    prefixes, delayed_writes = [], 0
    for number, group in enumerate(groups, first_group):
        if isinstance(machine := group.state_machine, KeyValueMachine):
            states, delayed = client_leases_of(machine)
            prefixes += describe_prefixes(states, number) if group.state is State.LEADER else []
            delayed_writes += delayed
    return {"read_mostly": prefixes, "lease_delayed_writes": delayed_writes}


def column_sums(rows: Iterable[Sequence[int]]) -> list[int]:
    return [sum(column) for column in zip(*rows, strict=True)]
