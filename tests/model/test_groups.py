"""The model of transactions over groups is correct with all rules enabled, and fails if a rule is disabled."""

import pytest
from tests.model.groups.rules import RULES
from tests.model.groups.scenarios import SCENARIOS
from tests.model.groups.search import explore


@pytest.mark.parametrize("name", SCENARIOS)
def test_scenario_has_no_fault_with_all_rules_enabled(name):
    _, fault = explore(SCENARIOS[name])
    assert fault is None, "\n".join([fault.kind, *fault.run])


@pytest.mark.parametrize("name", RULES)
def test_scenario_fails_if_its_rule_is_disabled(name):
    rule = RULES[name]
    _, fault = explore(SCENARIOS[rule.scenario], without=name)
    assert fault is not None
    assert fault.kind == rule.fault
