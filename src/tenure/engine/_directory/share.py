"""`Share`: which of a store's groups a cluster is, where each group runs in processes of its own."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

__all__ = ["MAX_GROUPS", "Share", "parse_share", "store_name"]

MAX_GROUPS = 16
SUFFIX = re.compile(r"/\d+-of-\d+$")


class Share(NamedTuple):
    """A group's number, from 0, and the number of groups. Both decide which keys it owns, so neither ever changes."""

    group: int
    groups: int

    def cluster_in(self, store: str) -> str:
        """Return the name of this group's cluster. Directories and peers know it, so they refuse another share."""
        return f"{store}/{self.group}-of-{self.groups}"

    def __str__(self) -> str:
        return f"group {self.group} of {self.groups}"


def parse_share(numbers: Any) -> Share | None:
    """Return the share in its JSON form, a pair or null. Raises `ValueError` or `TypeError` for anything else."""
    if numbers is None:
        return None
    share = Share(*numbers)
    if not (all(type(one) is int for one in share) and 0 <= share.group < share.groups and share.groups > 1):
        raise ValueError(f"{numbers!r} is not a group's number and the number of groups")
    return share


def store_name(cluster: str) -> str:
    """The reverse of `Share.cluster_in`."""
    return SUFFIX.sub("", cluster)
