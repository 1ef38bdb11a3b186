"""Transactions over groups on real processes under faults; `tests/soak/groups/campaign.py` has the checks."""

import random

import pytest
from tests.faults.conftest import LONG
from tests.soak.groups.campaign import Campaign
from tests.soak.groups.layouts import LAYOUTS

pytestmark = pytest.mark.uninstrumented


@pytest.mark.long(keep=1)
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("layout", "reads"), [("one_process", "everywhere"), ("separate_processes", "lease")])
def test_audits_and_backups_are_right_and_the_history_is_strictly_serializable(tmp_path, seed, layout, reads):
    report = Campaign(tmp_path, seed, layout, reads).run(rounds=5 if LONG else 1)
    print(report)
    assert not report.wrong, report


@pytest.mark.release
@pytest.mark.timeout(900)
@pytest.mark.parametrize("reads", ["lease", "everywhere"])
@pytest.mark.parametrize("layout", LAYOUTS)
def test_bank_stays_right_for_five_minutes_of_faults(tmp_path, layout, reads):
    report = Campaign(tmp_path, random.randrange(1 << 32), layout, reads).run(seconds=300)
    print(report)
    assert not report.wrong, report
