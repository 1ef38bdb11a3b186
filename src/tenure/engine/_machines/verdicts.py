"""Decides whose state the members of a replicated object are to have."""

import collections
lazy from collections.abc import Mapping, Set

lazy from tenure.engine._machines.messages import Digests


def differing_names(one: Digests, other: Digests) -> set[str]:
    """Return the attributes that have other digests, or that only one of the members has."""
    return {name for name, _ in one.items() ^ other.items()}


def choose_donor(digests: Mapping[int, Digests], voters: Set[int], leader: int, *, is_final: bool) -> int | None:
    """Return a member that has the winning state, or None if that is not decided.

    The state of a majority of the voters wins. Without one, the leader's wins, since callers have received its results.
    That needs the reports of a majority, because a leader that is cut off may have a successor. `is_final` means that
    no further report is expected.
    """
    camps = collections.defaultdict(list)
    for member, own in sorted(digests.items()):
        camps[frozenset(own.items())].append(member)
    for camp in camps.values():
        if is_majority(set(camp), voters):
            return leader if leader in camp else next(member for member in camp if member in voters)
    return leader if is_final and leader in digests and is_majority(digests.keys(), voters) else None


def is_majority(members: Set[int], voters: Set[int]) -> bool:
    return 2 * len(members & voters) > len(voters)
