"""Runs our own data-driven scenarios, which test the lease guarantees."""

from pathlib import Path

import pytest
from tests.conformance.datadriven import find_files, run_file

SCENARIOS = find_files([Path(__file__).parent / "scenarios"])


def test_scenario_files_exist() -> None:
    assert SCENARIOS


@pytest.mark.parametrize("path", SCENARIOS, ids=lambda path: path.stem)
def test_scenario_prints_expected_output(path: Path) -> None:
    outcome = run_file(path)
    assert (outcome.result, outcome.reason) == ("PASS", "")
