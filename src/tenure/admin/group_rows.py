"""Lists all groups of a store for the admin page, each with its slots, its leader and the links to its members."""

import contextlib
lazy from collections.abc import Mapping

from tenure._api.groups import slots_of
from tenure._process.clock import now_s
from tenure._remote.cluster_replies import Roster, parse_rosters
from tenure.errors import TenureError
lazy from tenure._api.groups import Groups
lazy from tenure._observation.schema import MemberStatus

__all__: list[str] = []

ASK_S, TOTAL_S = 0.3, 1.0  # the time for one group to list the others, and for all attempts


def rows_of_member(report: MemberStatus, pages: Mapping[int, str | None], scheme: str) -> list[dict[str, object]]:
    """List the groups that a member knows. `pages` has the links to the members of its own group."""
    if (layout := report.get("layout")) is not None:
        rosters = [
            Roster(group["leader"], {int(id): f"{scheme}://{admin}/" for id, admin in group["admins"].items()})
            for group in layout["groups"]
        ]
        return [row | {"is_own": row["id"] == layout["group"]} for row in rows_of(rosters)]
    return rows_of([Roster(group["leader"] or None, pages) for group in report.get("groups", ())])


def rows_of_client(groups: Groups) -> list[dict[str, object]]:
    """List the groups as one of the members sees them. If none answers, the rows have no `leader` field."""
    backends, deadline = (groups.whole or groups).backends, now_s() + TOTAL_S
    if len(backends) == 1:
        return []
    rosters: list[Roster] = []
    for backend in backends:
        with contextlib.suppress(TenureError):
            if not rosters and now_s() < deadline:
                rosters = parse_rosters(backend.query([b"CLUSTER", b"INFO"], ASK_S))
    is_known = len(rosters) == len(backends)  # the members of earlier releases do not list the groups
    rows = rows_of(rosters if is_known else [Roster(None, {})] * len(backends))
    for row, backend in zip(rows, backends, strict=True):
        row["addresses"] = dict(backend.monitor.overview().facts).get("Members")
        if not is_known:
            del row["leader"]
    return rows


def rows_of(rosters: list[Roster]) -> list[dict[str, object]]:
    return [
        {
            "id": number,
            "slots": [(slots := slots_of(number, len(rosters)))[0], slots[-1]],
            "leader": leader,
            "members": [{"id": id, "page": page} for id, page in sorted(pages.items())],
        }
        for number, (leader, pages) in enumerate(rosters)
    ]
