"""Whose state wins when the members of a replicated object differ."""

import pytest

from tenure.engine._machines.ranks import CONFIRMED, STARTED, choose_donor


@pytest.mark.parametrize(
    ("states", "voters", "is_final", "donor"),
    [
        ("aab", 3, False, 1),  # the leader, which is member 1, if it is in the majority
        ("abb", 3, False, 2),
        ("-bb", 3, False, 2),
        ("abc", 3, True, 1),
        ("ab-", 3, False, None),  # the missing report could make a majority
        ("ab-", 3, True, 1),
        ("-bc", 3, True, None),
        ("ab", 2, True, 1),
        ("abbcc", 5, True, 1),
        ("abbbc", 5, False, 2),
        ("abb--", 5, True, 1),
        ("ab---", 5, True, None),  # this leader may have a successor
        ("abcbb", 3, True, 1),  # learners have no vote
    ],
)
def test_majority_wins_and_otherwise_the_leader(states, voters, is_final, donor):
    digests = {member: {"value": ord(state)} for member, state in enumerate(states, 1) if state != "-"}
    ranks = dict.fromkeys(digests, CONFIRMED)
    assert choose_donor(digests, ranks, set(range(1, voters + 1)), 1, is_final=is_final) == donor


C, S = CONFIRMED, STARTED


@pytest.mark.parametrize(
    ("states", "ranks", "is_final", "donor"),
    [
        ("abb", [C, S, S], True, 1),
        ("bba", [S, S, C], True, 3),
        ("bca", [S, S, C], True, 3),
        ("abb", [C, C, S], False, 2),  # one confirmed voter is enough for a majority
        ("abc", [C, C, S], True, 1),
        ("abb", [S, S, S], True, 2),
        ("bb", [S, S], False, None),  # the missing member may have been running
        ("bb", [S, S], True, 1),
        ("bb-", [S, S, C], True, None),  # it has, but could not compute its digests
        ("bba", [S - 5, S - 5, S], True, 3),
        ("bba", [S - 5, S - 5, S - 2], True, 3),
        ("bbba", [S, S, S, C], True, 1),  # learners have no vote
    ],
)
def test_state_wins_only_if_a_voter_with_the_best_rank_has_it(states, ranks, is_final, donor):
    digests = {member: {"value": ord(state)} for member, state in enumerate(states, 1) if state != "-"}
    assert choose_donor(digests, dict(enumerate(ranks, 1)), {1, 2, 3}, 1, is_final=is_final) == donor
