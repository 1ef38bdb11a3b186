"""Model-checks group founding: the protocol is safe, and each rule is necessary."""

from __future__ import annotations

import pytest

from tenure.sim.founding import INITIAL_STATES, RULES, SEARCHES, explore, main

pytestmark = pytest.mark.timeout(600)  # the slowest test takes 10 s on an idle core

BREAKS = {
    "all": "two groups",
    "echo": "two groups",
    "blank": "lost entry",
    "stored": "false loss",
    "confirmed": "lost voter returns",
    "named": "lost voter returns",
}


@pytest.mark.system
@pytest.mark.parametrize("start", INITIAL_STATES)
def test_founding_creates_one_group_and_never_gets_stuck(start: str) -> None:
    found = explore(start=start)
    assert found.broken == "", "\n".join(found.way)
    assert found.states > 3_000


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("rule", RULES)
def test_disabling_a_founding_rule_breaks_an_invariant(rule: str) -> None:
    start, terms = SEARCHES[rule]
    found = explore(start=start, terms=terms, without=rule)
    assert found.broken == BREAKS[rule]
    assert any(("crashes" if rule == "stored" else "loses its disk") in step for step in found.way)


def test_founding_gets_stuck_if_two_disks_are_lost() -> None:
    """As documented: no second group is founded while the survivor has data, so an operator has to decide."""
    assert explore(disks=2).broken == "stuck"


@pytest.mark.system
def test_cli_prints_a_counterexample(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--terms", "1"]) == 0
    assert "1 loses its disk" in capsys.readouterr().out
