"""Model-checks group founding: the protocol is safe, and each rule is necessary."""

import gc
import re
from pathlib import Path
lazy from collections.abc import Iterator

import pytest
from tests.model import founding
from tests.model.founding import RULES, SEARCHES, STANDARD_SEARCHES, Bounds, explore, main

DOCUMENT = Path(__file__).resolve().parents[2] / "docs" / "internals" / "model.md"

pytestmark = pytest.mark.timeout(600)  # the slowest test takes 10 s on an idle core

# For each rule, what breaks without it, and the fault that it takes.
BREAKS = {
    "all": ("two groups", "loses its disk"),
    "echo": ("two groups", "loses its disk"),
    "blank": ("lost entry", "loses its disk"),
    "stored": ("false loss", "crashes"),
    "confirmed": ("lost voter returns", "loses its disk"),
    "named": ("lost voter returns", "loses its disk"),
    "connection": ("term led twice", "loses its disk"),
    "own-vote": ("term led twice", "crashes"),
    "durable-log": ("lost entry", "crashes"),
    "nonce": ("stuck", "full disk"),
}


@pytest.fixture(autouse=True)
def paused_garbage_collector() -> Iterator[None]:
    """A search creates millions of tuples but no cycles, and the collector would take a third of its time."""
    gc.disable()
    yield
    gc.enable()


def documented(rules: str, bounds: Bounds) -> str:
    """Return the result that the documentation shows for a search, with single spaces."""
    (result,) = re.findall(rf"^{rules} +{bounds} +(.+)$", DOCUMENT.read_text(), re.MULTILINE)
    return " ".join(result.split())


@pytest.mark.system
@pytest.mark.parametrize("bounds", STANDARD_SEARCHES, ids=str)
def test_founding_creates_one_group_and_never_gets_stuck(bounds: Bounds) -> None:
    found = bounds.explore()
    assert found.broken == "", "\n".join(found.way)
    assert found.states > 3_000
    assert documented("every rule", bounds) == f"holds {found.states} states"


@pytest.mark.system(keep=1)
@pytest.mark.parametrize("rule", RULES)
def test_disabling_a_founding_rule_breaks_an_invariant(rule: str) -> None:
    violation, fault = BREAKS[rule]
    found = SEARCHES[rule].explore(without=rule)
    assert found.broken == violation
    assert any(fault in step for step in found.way)
    assert documented(f"without {rule!r}", SEARCHES[rule]).startswith(violation)


def test_founding_gets_stuck_if_two_disks_are_lost() -> None:
    """As documented: no second group is founded while the survivor has data, so an operator has to decide."""
    assert explore(disks=2).broken == "stuck"


def test_cli_prints_a_counterexample(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(founding, "STANDARD_SEARCHES", STANDARD_SEARCHES[:1])
    monkeypatch.setattr(founding, "SEARCHES", {"echo": SEARCHES["echo"]})
    assert main(["--terms", "1"]) == 0
    assert "1 loses its disk" in capsys.readouterr().out
    assert main(["--terms", "1", "--disks", "0"]) == 1  # the rule "echo" matters only if a disk is lost
