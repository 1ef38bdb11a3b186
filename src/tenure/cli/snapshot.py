"""`tenure snapshot`: requests a snapshot from one member, or from every member of a cluster.

The members listed in a settings file are first asked for the current membership, since the file may be out of date.

Exit codes with a settings file: 0 every member has a snapshot; 1 a member failed or was unreachable; 2 invalid
arguments.
"""

import sys
from typing import Any
lazy from collections.abc import Iterator
lazy from pathlib import Path

import click

from tenure.cli.admin_options import EXIT_REFUSED, call_or_exit, echo_json
from tenure.cli.cluster_options import STATUS_TIMEOUT_S, cluster_options, resolve_endpoints
from tenure.cli.status import error_line, fetch_all_reports
from tenure.cli.status_of_groups import reports_by_group, unqueried_leaders
from tenure.errors import TenureError
lazy from tenure.cli.cluster_options import Endpoints
lazy from tenure.cli.status_of_groups import Reports

__all__ = ["snapshot"]

ROUTE = "/v1/snapshot"
UNREACHABLE_ERROR = (
    "not reachable at any known admin address: start it, add its address to the settings file, or use --admin"
)
NO_GROUP_ADDRESS_ERROR = "no admin address is known for its group: add one to the settings file, or use --admin"


@click.command("snapshot")
@cluster_options
def snapshot(
    addresses: tuple[str, ...], url: str | None, token_file: Path | None, ca: Path | None, timeout: float, as_json: bool
) -> None:
    """Tell members to take a snapshot now, so that they can remove the old part of their logs.

    With --admin, the command asks one member. With a settings file, it asks every member in turn, prints a line for
    each, and exits with code 1 unless all of them have a snapshot.
    """
    endpoints = resolve_endpoints(addresses, url, token_file, ca, spans_groups=True)
    if not endpoints.are_from_settings:
        answer = call_or_exit(lambda: endpoints.client().post(ROUTE, timeout=timeout), as_json=as_json)
        if as_json:
            echo_json(answer)
        else:
            click.echo(format_outcome(answer))
        return
    outcomes = []
    for target in snapshot_targets(fetch_all_reports(endpoints, max(STATUS_TIMEOUT_S, timeout))):
        outcomes.append(target if "error" in target else target | request_snapshot(endpoints, target["admin"], timeout))
        if not as_json:
            click.echo(format_outcome(outcomes[-1]))
    if as_json:
        echo_json({"members": outcomes})
    if any("error" in outcome for outcome in outcomes):
        sys.exit(EXIT_REFUSED)


def snapshot_targets(reports: Reports) -> Iterator[dict[str, Any]]:
    """Yield each member's id, admin address and group, where known. Unreachable members also have an `error`."""
    from tenure.admin.messages import is_non_member, newest_member_ids

    clusters = reports_by_group(reports)
    members = {group: newest_member_ids(cluster.values()) for group, cluster in clusters.items()}
    # If the membership is known, assume that any other address that does not respond belongs to a removed member.
    answering = [
        group for group, cluster in clusters.items() if any("error" not in reply for reply in cluster.values())
    ]
    are_members_known = bool(answering) and all(members[group] for group in answering)
    for group, cluster in clusters.items():
        group_field = {} if group is None else {"group": group[1]}
        ids = set[int]().union(*members[group].values())
        for address, report in cluster.items():
            id = report.get("member_id")
            target = group_field | {"member": id, "admin": address}
            was_removed = are_members_known if id is None else bool(ids) and id not in ids
            if "error" not in report:
                if not is_non_member(report, members[group]):
                    yield target
            elif not was_removed:
                yield target | {"error": error_line(address, report["error"])}
        for id in sorted(ids - {report.get("member_id") for report in cluster.values()}):
            yield group_field | {"member": id, "admin": None, "error": UNREACHABLE_ERROR}
    for group in unqueried_leaders(reports):
        if group is not None:
            yield {"group": group[1], "member": None, "admin": None, "error": NO_GROUP_ADDRESS_ERROR}


def request_snapshot(endpoints: Endpoints, address: str, timeout_s: float) -> dict[str, object]:
    """Request a snapshot from one member. Returns its reply, or a dict with an `error`."""
    from tenure.cli.admin_credentials import CommandClient

    try:
        return CommandClient([address], endpoints.credentials_at).post(ROUTE, timeout=timeout_s)
    except (TenureError, OSError) as error:
        return {"error": error_line(address, str(error))}


def format_outcome(outcome: dict[str, Any]) -> str:
    """Format the result or error of one member's snapshot request."""
    member = "a member" if outcome["member"] is None else f"member {outcome['member']}"
    label = f"group {outcome['group']}: {member}" if "group" in outcome else member
    if "error" in outcome:
        return f"{label} was missed: {outcome['error']}"
    if "indexes" in outcome:
        return f"{label} has a snapshot of each of its {len(outcome['indexes'])} groups"
    return f"{label} has a snapshot at index {outcome['index']:,}"
