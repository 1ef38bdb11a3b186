"""The parts of `tenure status` that handle a store whose groups run in separate processes.

Each member's report has a `layout` field, which identifies the member's own group and lists every group's slots, leader
and configured admin addresses. Each group is a separate cluster, so member ids are only meaningful within a group.
"""

lazy from collections.abc import Iterator

lazy from rich.table import Table

lazy from tenure._observation.schema import GroupLayout, ObservedMember

__all__ = [
    "Group",
    "Reports",
    "conflict_lines",
    "group_of",
    "groups_table",
    "is_one_store",
    "listed_admins",
    "reports_by_group",
    "unqueried_leaders",
]

type Reports = dict[str, ObservedMember]  # by admin address
type Group = tuple[str, int] | None  # (store name, group number), or None if the store is a single cluster


def group_of(report: ObservedMember) -> Group:
    """Return the group that a member belongs to. An unresponsive member's group is taken from its peers' reports."""
    layout = report.get("layout")
    return None if layout is None else (layout["store"], layout["group"])


def reports_by_group(reports: Reports) -> dict[Group, Reports]:
    """Partition the reports by group."""
    clusters: dict[Group, Reports] = {}
    for address, report in reports.items():
        clusters.setdefault(group_of(report), {})[address] = report
    return clusters


def described_groups(reports: Reports) -> Iterator[tuple[tuple[str, int], GroupLayout]]:
    """Yield ((store name, group number), description) for every group listed in every report."""
    for report in reports.values():
        for number, group in enumerate(report.get("layout", {}).get("groups", ())):
            yield (report["layout"]["store"], number), group


def listed_admins(reports: Reports) -> dict[str, tuple[Group, int]]:
    """Map each configured admin address to its group and member id. May include removed members."""
    return {
        address: (group, int(id))
        for group, details in described_groups(reports)
        for id, address in details["admins"].items()
    }


def unqueried_leaders(reports: Reports) -> dict[Group, int | None]:
    """Return the leader of each group that was not queried, as reported by members of the other groups."""
    asked = reports_by_group(reports)
    leaders: dict[Group, int | None] = {}
    for group, details in described_groups(reports):
        if group not in asked:
            leaders[group] = leaders.get(group) or details["leader"]
    return leaders


def conflict_lines(reports: Reports) -> Iterator[str]:
    """Yield a message for each contradiction between the members' reports."""
    counts: dict[str, dict[int, list[int]]] = {}
    identities: dict[tuple[str, int], dict[str, list[int]]] = {}
    for report in reports.values():
        if "groups" in (layout := report.get("layout", {})):
            store, id = layout["store"], report["member_id"]
            counts.setdefault(store, {}).setdefault(len(layout["groups"]), []).append(id)
            if identity := layout.get("identity"):  # older releases do not report it
                identities.setdefault((store, layout["group"]), {}).setdefault(identity, []).append(id)
    for ids_by_count in counts.values():
        if len(ids_by_count) > 1:
            listed = "; ".join(f"{count} for {format_member_ids(ids)}" for count, ids in sorted(ids_by_count.items()))
            yield (
                f"the members' settings files disagree on the number of groups ({listed}): "
                "give all members the same file"
            )
    for (_, group), clusters in identities.items():
        if len(clusters) > 1:
            listed = "; ".join(map(format_member_ids, clusters.values()))
            yield (
                f"{len(clusters)} clusters claim to be group {group} ({listed}): "
                "stop the members of all but one cluster, and "
                "wipe their directories"
            )


def format_member_ids(ids: list[int]) -> str:
    return f"member{'s' * (len(ids) > 1)} {', '.join(map(str, ids))}"


def is_one_store(reports: Reports) -> bool:
    """Whether the members agree on the groups, and no member reports that a group has split into two clusters."""
    notices = (notice["code"] for report in reports.values() for notice in report.get("notices", ()))
    return "group_split" not in notices and not any(conflict_lines(reports))


def groups_table(reports: Reports) -> Table | None:
    """Build a `rich` table with one row per group. Returns None for a single-group store."""
    from rich import box
    from rich.table import Table
    from rich.text import Text

    if not (groups := dict(described_groups(reports))):
        return None
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    for name in ("group", "slots", "leader", "keys", "version"):
        table.add_column(name, justify="left" if name in ("group", "slots") else "right")
    asked, unasked = reports_by_group(reports), unqueried_leaders(reports)
    for group, described in sorted(groups.items()):
        answers = [report for report in asked.get(group, {}).values() if "keys" in report]
        newest = max(answers, key=lambda report: report["data_version"], default=None)
        leaders = sorted((report["term"], report["member_id"]) for report in answers if report["state"] == "leader")
        leader = leaders[-1][1] if leaders else unasked.get(group)
        table.add_row(
            str(group[1]),
            f"{described['first_slot']}-{described['last_slot']}",
            Text("none", style="red") if leader is None else str(leader),
            "-" if newest is None else f"{newest['keys']:,}",
            "-" if newest is None else str(newest["data_version"]),
        )
    return table
