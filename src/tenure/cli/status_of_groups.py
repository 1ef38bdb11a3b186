"""The part of `tenure status` for a store whose groups are in processes of their own.

A report of such a member has a `layout`: its group, and for every group the slots, the leader that it sees, and the
admin addresses of its settings. Each group is a cluster, so its members' ids mean nothing in another.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from rich.table import Table

__all__ = [
    "Group",
    "Reports",
    "by_cluster",
    "conflict_lines",
    "group_of",
    "groups_table",
    "is_one_store",
    "listed_admins",
    "unasked_leaders",
]

Reports: TypeAlias = "dict[str, dict[str, Any]]"  # by admin address
Group: TypeAlias = "tuple[str, int] | None"  # the store and the group's number; None: a whole store


def group_of(report: Mapping[str, Any]) -> Group:
    """Return the group of a member. For one that does not answer, the others have said which it is."""
    layout = report.get("layout")
    return None if layout is None else (layout["store"], layout["group"])


def by_cluster(reports: Reports) -> dict[Group, Reports]:
    """Split reports by their groups."""
    found: dict[Group, Reports] = {}
    for address, report in reports.items():
        found.setdefault(group_of(report), {})[address] = report
    return found


def described_groups(reports: Reports) -> Iterator[tuple[tuple[str, int], dict[str, Any]]]:
    """Yield every group as each member describes it."""
    for report in reports.values():
        for number, group in enumerate(report.get("layout", {}).get("groups", ())):
            yield (report["layout"]["store"], number), group


def listed_admins(reports: Reports) -> dict[str, tuple[Group, int]]:
    """Return the group and the id for each admin address in the members' settings. Its member may have been removed."""
    return {
        address: (group, int(id)) for group, one in described_groups(reports) for id, address in one["admins"].items()
    }


def unasked_leaders(reports: Reports) -> dict[Group, int | None]:
    """Return, for each group without any report, the leader that the other groups see."""
    asked = by_cluster(reports)
    found: dict[Group, int | None] = {}
    for group, one in described_groups(reports):
        if group not in asked:
            found[group] = found.get(group) or one["leader"]
    return found


def conflict_lines(reports: Reports) -> Iterator[str]:
    """Yield a sentence for each way in which the members that answer contradict each other."""
    counts: dict[str, dict[int, list[int]]] = {}
    identities: dict[tuple[str, int], dict[str, list[int]]] = {}
    for report in reports.values():
        if "groups" in (layout := report.get("layout", {})):
            store, id = layout["store"], report["member_id"]
            counts.setdefault(store, {}).setdefault(len(layout["groups"]), []).append(id)
            if identity := layout.get("identity"):  # earlier releases name none
                identities.setdefault((store, layout["group"]), {}).setdefault(identity, []).append(id)
    for found in counts.values():
        if len(found) > 1:
            listed = "; ".join(f"{count} for {members_named(ids)}" for count, ids in sorted(found.items()))
            yield f"the members' files differ in the number of groups ({listed}): give all members the same file"
    for (_, group), clusters in identities.items():
        if len(clusters) > 1:
            listed = "; ".join(map(members_named, clusters.values()))
            yield (
                f"{len(clusters)} clusters answer for group {group} ({listed}): stop the members of all but one, and "
                "wipe their directories"
            )


def members_named(ids: list[int]) -> str:
    return f"member{'s' * (len(ids) > 1)} {', '.join(map(str, ids))}"


def is_one_store(reports: Reports) -> bool:
    """Whether the members agree on the groups, and none of them sees a cluster that must not run."""
    notices = (notice["code"] for report in reports.values() for notice in report.get("notices", ()))
    return "group_split" not in notices and not any(conflict_lines(reports))


def groups_table(reports: Reports) -> Table | None:
    """A row for each group, for `rich`; None if the store has one."""
    from rich import box
    from rich.table import Table
    from rich.text import Text

    if not (groups := dict(described_groups(reports))):
        return None
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    for name in ("group", "slots", "leader", "keys", "version"):
        table.add_column(name, justify="left" if name in ("group", "slots") else "right")
    asked, unasked = by_cluster(reports), unasked_leaders(reports)
    for group, described in sorted(groups.items()):
        answers = [one for one in asked.get(group, {}).values() if "keys" in one]
        newest = max(answers, key=lambda one: one["data_version"], default=None)
        leaders = sorted((one["term"], one["member_id"]) for one in answers if one["state"] == "leader")
        leader = leaders[-1][1] if leaders else unasked.get(group)
        table.add_row(
            str(group[1]),
            f"{described['first_slot']}-{described['last_slot']}",
            Text("none", style="red") if leader is None else str(leader),
            "-" if newest is None else f"{newest['keys']:,}",
            "-" if newest is None else str(newest["data_version"]),
        )
    return table
