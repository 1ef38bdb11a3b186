"""When a leader hands over to its group's preferred leader."""

from types import SimpleNamespace

import pytest

from tenure._remote.observer import Seen, Sighting
from tenure.cli import preferred_leader
from tenure.errors import ProposalRefused


class Leader:
    """Member 1, which leads with 100 committed entries, and whose transfers all fail. Member 2 is preferred."""

    def __init__(self):
        self.now, self.leader, self.transfers = 1000.0, 1, []
        self._preferred = preferred_leader.PreferredLeader(2)

    def status(self):
        return SimpleNamespace(member_id=1, leader=self.leader, commit_index=100)

    def transfer_leadership(self, target, timeout):
        self.transfers.append(self.now)
        raise ProposalRefused("the target did not take over")

    def sees(self, seen, seconds, last_index=100):
        for _ in range(seconds):
            self._preferred.tend(self, Sighting(seen, last_index=last_index))
            self.now += 1
        return len(self.transfers)


@pytest.fixture
def leader(monkeypatch):
    leader = Leader()
    monkeypatch.setattr(preferred_leader, "now_s", lambda: leader.now)
    return leader


def test_member_gets_leadership_only_once_it_has_caught_up(leader):
    assert leader.sees(Seen.FOLLOWING, 60, last_index=99) == 0
    assert leader.sees(Seen.FOLLOWING, 4) == 1


def test_member_that_keeps_crashing_gets_no_leadership(leader):
    for _ in range(10):
        leader.sees(Seen.FOLLOWING, 2)
        assert leader.sees(Seen.SILENT, 1) == 0


def test_transfer_away_from_the_member_lasts_until_it_restarts(leader):
    leader.sees(Seen.LEADING, 1)
    assert leader.sees(Seen.FOLLOWING, 60) == 0
    leader.sees(Seen.SILENT, 1)
    assert leader.sees(Seen.FOLLOWING, 4) == 1


def test_failed_transfers_become_rare(leader):
    assert leader.sees(Seen.FOLLOWING, 3600) < 15


def test_follower_attempts_no_transfer(leader):
    leader.leader = 3
    assert leader.sees(Seen.FOLLOWING, 60) == 0
