"""The PostgreSQL model is safe with all rules enabled, and fails if a rule is disabled."""

import pytest
from tests.model.postgresql.rules import NOT_REACHED, RULES
from tests.model.postgresql.world import first_fault

# For each rule, a seed that fails without it. Printed by `python -m tests.model.postgresql`.
SEEDS = {
    "hash": 0, "predecessor": 5, "answered": 0, "all_rows_seen": 14, "post_ends": 138, "refusal_by_row": 29,
    "timeout_by_row": 1, "refusal_confirmed": 1, "slack": 848, "step": 28, "step_when_new": 81,
    "age_from_sending": 19, "age_by_wall": 3, "hold_from_before": 3, "own_statement": 1, "only_if_leased": 1,
    "wait": 14, "wait_for_drift": 961, "first_lock_jumps": 34, "wait_for_latest": 1, "no_lease_with_ttl": 39,
    "restore_is_seen": 2, "last_row_seen": 4, "epoch_closes": 24, "epoch_jumps": 2, "epoch_pauses": 4,
    "clock_first": 107, "witness_has_seen": 1600, "wait_from_seeing": 925,
}  # fmt: skip


@pytest.mark.system(keep=2)
@pytest.mark.parametrize("rule", [name for name in RULES if name not in NOT_REACHED])
def test_known_seed_fails_only_if_its_rule_is_disabled(rule):
    assert first_fault([SEEDS[rule]], rule) is not None
    assert first_fault([SEEDS[rule]]) is None


@pytest.mark.system
@pytest.mark.parametrize("seeds", [range(100), pytest.param(range(100, 300), marks=pytest.mark.release)], ids=str)
def test_random_schedules_pass_with_all_rules_enabled(seeds):
    assert first_fault(seeds) is None
