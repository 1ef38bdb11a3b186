"""Compares quorum calculations with brute-force definitions."""

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from tenure._dev.raft.node import committed_index, vote_result

MEMBERS = st.frozensets(st.integers(1, 9), max_size=7)


def majorities(members: frozenset[int]) -> list[tuple[int, ...]]:
    return list(combinations(sorted(members), len(members) // 2 + 1)) if members else []


def reached_by_a_majority(members: frozenset[int], acked: dict[int, int], index: int) -> bool:
    """Vacuously true if there are no voters."""
    return not members or any(all(acked.get(id, 0) >= index for id in quorum) for quorum in majorities(members))


@given(MEMBERS, MEMBERS, st.dictionaries(st.integers(1, 9), st.integers(0, 50)))
def test_committed_index_is_the_highest_acked_by_both_majorities(
    voters: frozenset[int], outgoing: frozenset[int], acked: dict[int, int]
) -> None:
    result = committed_index(acked, voters, outgoing)
    if not voters and not outgoing:
        assert result is None
    else:
        assert result == max(
            index
            for index in {0, *acked.values()}
            if reached_by_a_majority(voters, acked, index) and reached_by_a_majority(outgoing, acked, index)
        )


def expected_result(members: frozenset[int], votes: dict[int, bool]) -> str:
    if not members or any(all(votes.get(id, False) for id in quorum) for quorum in majorities(members)):
        return "VoteWon"
    if any(all(votes.get(id, True) for id in quorum) for quorum in majorities(members)):
        return "VotePending"
    return "VoteLost"


@given(MEMBERS, MEMBERS, st.dictionaries(st.integers(1, 9), st.booleans()))
def test_joint_vote_result_combines_both_majorities(
    voters: frozenset[int], outgoing: frozenset[int], votes: dict[int, bool]
) -> None:
    halves = {expected_result(voters, votes), expected_result(outgoing, votes)}
    expected = "VoteLost" if "VoteLost" in halves else "VotePending" if "VotePending" in halves else "VoteWon"
    assert vote_result(votes, voters, outgoing) == expected
