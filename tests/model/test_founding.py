"""How a group begins, in every order of events: it holds, and each rule is needed."""

from __future__ import annotations

import pytest

from tenure.sim.founding import BEGINNINGS, RULES, SEARCHES, explore, main

pytestmark = pytest.mark.timeout(600)  # the largest takes 3 s of one idle core

BREAKS = {"all": "two groups", "echo": "two groups", "blank": "lost entry"}


@pytest.mark.system
@pytest.mark.parametrize("start", BEGINNINGS)
def test_with_every_rule_there_is_one_group_and_it_is_never_stuck(start: str) -> None:
    found = explore(start=start)
    assert found.broken == "", "\n".join(found.way)
    assert found.states > 3_000


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("rule", RULES)
def test_without_a_rule_something_breaks(rule: str) -> None:
    start, terms = SEARCHES[rule]
    found = explore(start=start, terms=terms, without=rule)
    assert found.broken == BREAKS[rule]
    assert any("loses its disk" in step for step in found.way)


def test_two_disks_lost_during_the_founding_are_one_too_many() -> None:
    """As documented: no second group is founded while the survivor has data, so an operator has to decide."""
    assert explore(disks=2).broken == "stuck"


@pytest.mark.system
def test_the_command_tells_the_way(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--terms", "1"]) == 0
    assert "1 loses its disk" in capsys.readouterr().out
