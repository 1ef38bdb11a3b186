"""The model of a store in PostgreSQL keeps its promises with all rules, and breaks one without each."""

from __future__ import annotations

import pytest
from tests.model.postgresql.rules import NOT_REACHED, RULES
from tests.model.postgresql.world import first_fault

# The first schedule that fails without the rule, as `python -m tests.model.postgresql` prints it.
SEEDS = {
    "hash": 0, "predecessor": 2, "answered": 1, "all_rows_seen": 7, "post_ends": 171, "refusal_by_row": 4,
    "timeout_by_row": 0, "refusal_confirmed": 1, "slack": 81, "step": 2, "step_when_new": 80, "age_from_sending": 125,
    "age_by_wall": 3, "hold_from_before": 3, "own_statement": 1, "only_if_leased": 0, "wait": 8, "wait_for_drift": 1218,
    "wait_for_latest": 13, "no_lease_with_ttl": 22, "epoch_closes": 18, "epoch_jumps": 4, "clock_first": 365,
    "epoch_pauses": 4,
}  # fmt: skip


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("rule", [name for name in RULES if name not in NOT_REACHED])
def test_a_schedule_fails_only_without_its_rule(rule):
    assert first_fault([SEEDS[rule]], rule) is not None
    assert first_fault([SEEDS[rule]]) is None


@pytest.mark.system
def test_no_schedule_breaks_a_promise():
    assert first_fault(range(300)) is None
