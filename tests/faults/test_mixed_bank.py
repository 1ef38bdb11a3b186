"""A replicated class in a rolling upgrade from release 3dd9f532, the first that has `Replicated`."""

from __future__ import annotations

import os

import pytest
from tests.faults.conftest import LONG
from tests.faults.previous import full_name, previous_packages
from tests.soak.bank.campaign import Campaign

pytestmark = [
    pytest.mark.skipif(
        not (LONG or "TENURE_FAULTS_PREVIOUS" in os.environ), reason="compiles another commit: make mixed"
    ),
    pytest.mark.timeout(1800),
]

# A member of that release may stop if it restarts behind a command that raises, so the power cuts come last.
MIXED_FAULTS = ["leave_behind", "upgrade", "leave_behind", "upgrade", "leave_behind", "upgrade"]


def test_calls_that_raise_and_snapshots_pass_between_both_releases(tmp_path, seed):
    with Campaign(tmp_path, seed=seed, former=previous_packages(full_name("3dd9f532"))) as campaign:
        violations = campaign.run(3000, [*MIXED_FAULTS, "cut_power", "kill_leader", "cut_power"])
        print(campaign.summary())
    assert violations == []
    assert campaign.events["declared"]
    assert campaign.events["rolled back"]
