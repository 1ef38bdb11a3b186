"""Model-checks all interleavings of three threads that share a lease word."""

from itertools import combinations_with_replacement

import pytest

from .lease_model import CLOSED, CORRECT, LAST_GENERATION, Mutation, Program, Violation, Word, explore

PROGRAMS: dict[str, Program] = {
    "extend early": (("generation", ()), ("extend", (4, "g"))),
    "extend late": (("generation", ()), ("extend", (8, "g"))),
    "stale extend": (("extend", (9, 1)),),
    "invalidate": (("invalidate", ()),),
    "switch": (("invalidate", ()), ("generation", ()), ("extend", (2, "g"))),
    "read": (("valid", (3,)), ("valid", (8,)), ("valid", (0,))),
    "close": (("close", ()),),
}
STARTS: tuple[Word, ...] = ((1, 0), (1, 5), (LAST_GENERATION, 6), CLOSED)


def explore_all(broken: Mutation) -> int:
    return sum(
        explore((PROGRAMS[name] for name in names), start, broken)
        for names in combinations_with_replacement(PROGRAMS, 3)
        for start in STARTS
    )


@pytest.mark.system
def test_all_interleavings_of_three_threads_match_the_specification() -> None:
    states = explore_all(CORRECT)
    assert states > 50_000, "the exploration became too small to mean anything"


@pytest.mark.parametrize(
    "mistake",
    [
        "ignores_generation",
        "ignores_later_end",
        "stores_blindly",
        "invalidate_keeps_generation",
        "invalidate_keeps_expiry",
        "revives_closed",
        "valid_at_the_end",
        "valid_without_clock",
    ],
)
def test_injected_bug_is_detected(mistake: str) -> None:
    with pytest.raises(Violation):
        explore_all(Mutation(**{mistake: True}))


def test_h20_late_extend_does_not_restore_an_invalidated_lease() -> None:
    """If the lease is invalidated after the generation was sampled, `extend` must fail."""
    late: Program = (("generation", ()), ("extend", (9, "g")))
    withdraw: Program = (("invalidate", ()), ("valid", (1,)))
    explore([late, late, withdraw], (1, 3))
    with pytest.raises(Violation, match="extend"):
        explore([late, late, withdraw], (1, 3), Mutation(ignores_generation=True))
