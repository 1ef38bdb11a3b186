"""Decides whose state the members of a replicated object are to have.

A member's *rank* says how well its state is known to match what callers were told, and a higher one is better. It
is `CONFIRMED`, `STARTED`, or `STARTED - term` once the member has run a call of that term with other code than its
leader's. Design record 6 has the invariants.
"""

import collections
lazy from collections.abc import Mapping, Set

type Digests = dict[str, int]  # by attribute

STARTED, CONFIRMED = 0, 1


def differing_names(one: Digests, other: Digests) -> set[str]:
    """Return the attributes that have other digests, or that only one of the members has."""
    return {name for name, _ in one.items() ^ other.items()}


def choose_donor(
    digests: Mapping[int, Digests], ranks: Mapping[int, int], voters: Set[int], leader: int, *, is_final: bool
) -> int | None:
    """Return a member that has the winning state, or None if that is not decided.

    Only a state that a voter with the best rank has can win, because members that have just started may all have
    lost the same thing. `ranks` includes the members that have reported without digests.

    The state of a majority of the voters wins. Without one, the leader's wins, since callers have received its results.
    That needs the reports of a majority, because a leader that is cut off may have a successor. `is_final` means that
    no further report is expected.
    """
    best = best_rank(ranks, voters)
    by_state = collections.defaultdict(set)
    for member, own in sorted(digests.items()):
        if member in voters:
            by_state[frozenset(own.items())].add(member)
    camps = [camp for camp in by_state.values() if best_rank(ranks, camp) == best]
    if not camps or not (is_final or best == CONFIRMED):
        return None
    largest = max(camps, key=len)
    if is_majority(largest, voters):
        return leader if leader in largest else min(largest)
    if not (is_final and leader in digests and is_majority(digests.keys(), voters)):
        return None
    return leader if any(leader in camp for camp in camps) else min(largest)


def best_rank(ranks: Mapping[int, int], members: Set[int]) -> int:
    """Return the highest rank of these members, as far as they have reported."""
    return max((ranks[member] for member in ranks.keys() & members), default=STARTED)


def is_majority(members: Set[int], voters: Set[int]) -> bool:
    return 2 * len(members & voters) > len(voters)
