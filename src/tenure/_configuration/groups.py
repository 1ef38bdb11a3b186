"""The setting `group` of members. Each group is a cluster of its own, which owns a share of the store's keys."""

from __future__ import annotations

import dataclasses
import uuid
from typing import TYPE_CHECKING, Any

from tenure.config import refuse
from tenure.engine._directory.share import MAX_GROUPS, Share
from tenure.engine._network.addresses import parse_dial_address

if TYPE_CHECKING:
    from tenure._configuration.member_table import MemberAddresses

    Members = dict[int, MemberAddresses]

__all__ = ["Layout", "by_group", "layout_of", "refuse_groups"]


@dataclasses.dataclass(frozen=True, slots=True)
class Layout:
    """A store with several groups, as the settings of one of its members describe it.

    Attributes:
        store: the name of the whole store.
        share: this member's group.
        members: those of each group, by id.
        cluster: the name of this member's cluster, or the UUID that `tenure recover` gave it.
    """

    store: str
    share: Share
    members: tuple[Members, ...]
    cluster: str

    @property
    def is_recovered(self) -> bool:
        """Whether the cluster is named by a UUID, which does not say which group it is."""
        return self.cluster != self.share.cluster_in(self.store)


def by_group(members: Members) -> tuple[Members, ...]:
    """Return the members of each group; nothing if no member has the setting. Raises `InvalidArgument`."""
    if all(one.group is None for one in members.values()):
        return ()
    owners: dict[tuple[str, int], int] = {}
    for id, one in members.items():
        if one.group is None or one.redis is None:
            raise refuse(f"members.{id}", "if one member has `group`, every member needs `group` and `redis`")
        if type(one.group) is not int:
            raise refuse(f"members.{id}.group", f"{one.group!r} is not a number")
        for name, text in (("peer", one.peer), ("redis", one.redis), ("dynamodb", one.dynamodb)):
            if text is None:
                continue
            address = parse_dial_address(field := f"members.{id}.{name}", text)
            if address[1] == 0:
                raise refuse(field, "other groups must know the port, so it cannot be 0")
            if owners.setdefault(address, id) != id:
                raise refuse(field, f"member {owners[address]} has the same address")
    numbers = sorted({one.group or 0 for one in members.values()})
    if numbers != list(range(len(numbers))) or not 2 <= len(numbers) <= MAX_GROUPS:
        raise refuse(
            "group",
            f"expected 2 to {MAX_GROUPS} groups, numbered from 0, not {numbers}; for one, leave the setting out",
        )
    groups = tuple({id: one for id, one in members.items() if one.group == number} for number in numbers)
    if len({any(one.dynamodb for one in group.values()) for group in groups}) > 1:
        raise refuse("dynamodb", "tables are spread over all groups, so each group needs a member with this address")
    return groups


def layout_of(members: Members, member_id: int, in_file: object, in_flag: str | None) -> Layout | None:
    """Return the layout; None for a store with one group. The last two arguments are the names of the cluster."""
    if not (groups := by_group(members)):
        return None
    share = Share(members[member_id].group or 0, len(groups))
    recovered = in_flag if in_flag is not None and is_uuid(in_flag) else None
    store = in_file if in_flag is None or recovered else in_flag
    if not isinstance(store, str) or not store:
        raise refuse("cluster", "a UUID names only this group: the file needs the `cluster` that all groups share")
    return Layout(store, share, groups, recovered or share.cluster_in(store))


def is_uuid(text: str) -> bool:
    try:
        uuid.UUID(text)
    except ValueError:
        return False
    return True


def refuse_groups(table: dict[str, Any]) -> None:
    """Raise `InvalidArgument` if settings for `tenure.open` describe several groups."""
    members = table.get("members")
    if isinstance(members, dict) and any(isinstance(one, dict) and "group" in one for one in members.values()):
        raise refuse(
            "group",
            "a member of one of several groups has only a part of the keys: run it with `tenure serve`, and open "
            "the store with `tenure.connect` or a URL such as tenure://a:7121,b:7121+c:7121,d:7121",
        )
