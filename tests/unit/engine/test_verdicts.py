"""Whose state wins when the members of a replicated object differ."""

import pytest

from tenure.engine._machines.verdicts import choose_donor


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
    assert choose_donor(digests, set(range(1, voters + 1)), 1, is_final=is_final) == donor
