"""A replicated class on real processes under faults; `tests/soak/bank/campaign.py` has the checks."""

import random

import pytest
from tests.soak.bank.campaign import Campaign

pytestmark = pytest.mark.uninstrumented

FAULTS = ["lose_answers", "kill_leader", "reset", "leave_behind", "cut_power"]


def test_each_transfer_is_applied_once_despite_faults_and_an_upgrade(tmp_path):
    with Campaign(tmp_path, seed=1) as campaign:
        assert campaign.run(1000, [*FAULTS, "upgrade", "upgrade", "lose_answers", "upgrade", "cut_power"]) == []
        assert campaign.events["declared"]
        assert campaign.events["rolled back"]


@pytest.mark.long
def test_checker_detects_duplicates_when_deduplication_is_disabled(tmp_path):
    with Campaign(tmp_path, seed=1, deduplicates=False) as campaign:
        assert any("ran 2 times" in one for one in campaign.run(100, ["lose_answers"] * 8))


def test_diverging_member_is_reported(tmp_path):
    with Campaign(tmp_path, seed=1, miscounting=2) as campaign:
        assert any("Audited.order at index" in one for one in campaign.run(100, ["reset"]))


@pytest.mark.release
@pytest.mark.timeout(900)
def test_twenty_thousand_transfers_stay_consistent_under_faults(tmp_path):
    seed = random.randrange(1 << 32)
    faults = FAULTS * 6 + ["upgrade"] * 3
    random.Random(seed).shuffle(faults)
    # Avoid power cuts mid-upgrade: after a failed command, a power cut stops a leader with different code, by design.
    first, *_, last = (position for position, fault in enumerate(faults) if fault == "upgrade")
    faults[first : last + 1] = sorted(faults[first : last + 1], key=lambda fault: fault == "cut_power")
    with Campaign(tmp_path, seed=seed) as campaign:
        violations = campaign.run(20_000, faults)
        print(f"seed {seed}: {campaign.summary()}")
    assert violations == []
