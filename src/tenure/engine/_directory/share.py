"""Identifies a cluster as one group of a store whose groups run in separate processes."""

import re
from typing import Any, NamedTuple

MAX_GROUPS = 16
SUFFIX = re.compile(r"/\d+-of-\d+$")


class Share(NamedTuple):
    """A group's zero-based number and the total number of groups. Neither may change, as they decide where keys go."""

    group: int
    groups: int

    def cluster_in(self, store: str) -> str:
        """Return a cluster name that includes `group` and `groups`, so a mismatched directory or peer is rejected."""
        return f"{store}/{self.group}-of-{self.groups}"

    def __str__(self) -> str:
        return f"group {self.group} of {self.groups}"


def parse_share(numbers: Any) -> Share | None:
    """Parse a JSON pair as a `Share`, and null as None. Raises `ValueError` or `TypeError` for anything else."""
    if numbers is None:
        return None
    share = Share(*numbers)
    if not (all(type(number) is int for number in share) and 0 <= share.group < share.groups and share.groups > 1):
        raise ValueError(f"{numbers!r} is not a valid pair of group number and group count")
    return share


def store_name(cluster: str) -> str:
    """Strip the suffix that `Share.cluster_in` adds to a store's name."""
    return SUFFIX.sub("", cluster)
