"""Handles the members' `group` setting. Each group is a separate cluster that owns a share of the store's keys."""

import dataclasses
import uuid
from typing import Any

from tenure.config import refuse
from tenure.engine._directory.share import MAX_GROUPS, Share
from tenure.engine._network.addresses import is_loopback, parse_dial_address, split
lazy from tenure._configuration.member_table import MemberAddresses

type Members = dict[int, MemberAddresses]


@dataclasses.dataclass(frozen=True, slots=True)
class Layout:
    """The layout of a multi-group store, according to one member's settings.

    Attributes:
        store: the name of the whole store.
        share: this member's group.
        members: each group's members, by id.
        cluster: the name of this member's cluster, or the cluster UUID assigned by `tenure recover`.
        groups_on_host: how many groups have a member on this member's host.
    """

    store: str
    share: Share
    members: tuple[Members, ...]
    cluster: str
    groups_on_host: int

    @property
    def is_recovered(self) -> bool:
        """Whether the cluster has a UUID from `tenure recover` instead of a name that identifies its group."""
        return self.cluster != self.share.cluster_in(self.store)


def host_of(member: MemberAddresses) -> str:
    host, _ = split("peer", member.peer)
    return "localhost" if is_loopback(host) else host.lower()


def split_by_group(members: Members) -> tuple[Members, ...]:
    """Split the members by group, or return () if none sets `group`. Raises `InvalidArgument` for a bad layout."""
    check_preferred_leaders(members)
    if all(member.group is None for member in members.values()):
        return ()
    owners: dict[tuple[str, int], int] = {}
    for id, member in members.items():
        if member.group is None or member.redis is None:
            raise refuse(f"members.{id}", "if one member has `group`, every member needs `group` and `redis`")
        if type(member.group) is not int:
            raise refuse(f"members.{id}.group", f"{member.group!r} is not a number")
        for name, text in (("peer", member.peer), ("redis", member.redis), ("dynamodb", member.dynamodb)):
            if text is None:
                continue
            address = parse_dial_address(field := f"members.{id}.{name}", text)
            if address[1] == 0:
                raise refuse(field, "other groups must know the port, so it cannot be 0")
            if owners.setdefault(address, id) != id:
                raise refuse(field, f"member {owners[address]} has the same address")
    numbers = sorted({member.group or 0 for member in members.values()})
    if numbers != list(range(len(numbers))) or not 2 <= len(numbers) <= MAX_GROUPS:
        raise refuse(
            "group",
            f"expected 2 to {MAX_GROUPS} groups, numbered from 0, not {numbers}; for a single group, omit the setting",
        )
    groups = tuple({id: member for id, member in members.items() if member.group == number} for number in numbers)
    if len({any(member.dynamodb for member in group.values()) for group in groups}) > 1:
        raise refuse(
            "dynamodb", "tables are spread over all groups, so each group needs a member with a `dynamodb` address"
        )
    return groups


def check_preferred_leaders(members: Members) -> None:
    """Raise `InvalidArgument` unless each group has at most one preferred leader."""
    preferred: dict[object, int] = {}
    for id, member in members.items():
        field = f"members.{id}.preferred_leader"
        if type(member.preferred_leader) is not bool:
            raise refuse(field, f"expected true or false, not {member.preferred_leader!r}")
        if member.preferred_leader and (type(member.group) is not int or member.learner):
            raise refuse(field, "applies only to a voter with a `group`: remove it, and use `tenure transfer-leader`")
        if member.preferred_leader and preferred.setdefault(member.group, id) != id:
            raise refuse(field, f"member {preferred[member.group]} of the same group has it too: remove one")


def build_layout(members: Members, member_id: int, in_file: object, in_flag: str | None) -> Layout | None:
    """Return the layout, or None for a single-group store.

    `in_file` and `in_flag` are the values of `cluster` from the settings file and the command line.
    """
    if not (groups := split_by_group(members)):
        return None
    share = Share(members[member_id].group or 0, len(groups))
    recovered = in_flag if in_flag is not None and is_uuid(in_flag) else None
    store = in_file if in_flag is None or recovered else in_flag
    if not isinstance(store, str) or not store:
        raise refuse(
            "cluster",
            "the store's name is missing, and a group's UUID cannot replace it. Set `cluster` in the settings file to "
            "the name that all groups share",
        )
    groups_on_host = sum(host_of(members[member_id]) in map(host_of, group.values()) for group in groups)
    return Layout(store, share, groups, recovered or share.cluster_in(store), groups_on_host)


def is_uuid(text: str) -> bool:
    try:
        uuid.UUID(text)
    except ValueError:
        return False
    return True


def refuse_groups(table: dict[str, Any]) -> None:
    """Raise `InvalidArgument` if settings for `tenure.open` describe several groups."""
    members = table.get("members")
    if isinstance(members, dict) and any(isinstance(member, dict) and "group" in member for member in members.values()):
        raise refuse(
            "group",
            "a member of a multi-group store holds only some of the keys: run it with `tenure serve`, and open "
            "the store with `tenure.connect` or a URL such as tenure://a:7121,b:7121+c:7121,d:7121",
        )
