"""Every fault at once, for a few seconds; the long version is `python -m tests.soak.campaign`."""

from __future__ import annotations

import math
import subprocess
from pathlib import Path

import pytest
from tests.harness.speed import fast_enough
from tests.soak.campaign.campaign import run
from tests.soak.campaign.judges import ExpiringKey, Holding, judge_expiries, judge_holdings, longest_idle_s
from tests.soak.guests import campaign as guests
from tests.soak.hosts import campaign as hosts


@pytest.mark.long
@pytest.mark.parametrize("reads", ["lease", "everywhere"])
def test_everything_is_explained(tmp_path: Path, seed: int, long: bool, reads: str) -> None:
    """Fails when a write is lost or applied twice, a refused write happens, or a lock has two holders or stays free."""
    result = run(tmp_path, operations=100_000, seconds=300.0 if long else 3.0, seed=seed, reads=reads)
    print(result)
    fast_enough(result.operations.total() > 1000, "too few operations were done")
    assert not result.wrong, "\n\n".join(result.wrong)
    assert result.operations["of forked workers"] > 0


def holding(took: int, held: int, token: int) -> Holding:
    return Holding(took, held, token, "a", f"holder of {token}")


def test_the_judge_finds_two_holders() -> None:
    assert judge_holdings([holding(1, 5, 1), holding(6, 9, 2)]) is None
    assert "two holders" in str(judge_holdings([holding(1, 5, 1), holding(4, 9, 2)]))
    assert "two holders" in str(judge_holdings([holding(1, 5, 1), holding(2, 3, 2)]))
    assert "did not rise" in str(judge_holdings([holding(1, 5, 2), holding(6, 9, 2)]))
    second_ns = 1_000_000_000
    held = [holding(0, second_ns, 1), holding(4 * second_ns, 5 * second_ns, 2)]
    assert longest_idle_s(held, "a", 0, 6 * second_ns) == 3.0
    assert longest_idle_s(held, "a", 0, 9 * second_ns) == 4.0


def test_the_judge_finds_keys_that_expire_early_or_late() -> None:
    def expiring(*reads: tuple[float, bool]) -> ExpiringKey:
        return ExpiringKey("k", 2.0, 0, 1, [(int(at * 1e9), int(at * 1e9) + 1, there) for at, there in reads])

    assert judge_expiries([expiring((1.0, True), (1.9, True), (2.1, False), (4.0, False))]) is None
    assert "gone after 1.00" in str(judge_expiries([expiring((1.0, False))]))
    assert "still there" in str(judge_expiries([expiring((4.0, True))]))
    assert "there again" in str(judge_expiries([expiring((2.1, False), (2.2, True))]))


@pytest.mark.long
@pytest.mark.timeout(900)
def test_members_come_back_from_the_faults_of_their_hosts(tmp_path: Path, seed: int, long: bool) -> None:
    """Fails when a member stays stopped, or when forks, late copies or a member's return change an answer."""
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("mounting small disks needs root")
    result = hosts.run(tmp_path, operations=100_000 if long else 0, rounds=4 if long else 1, seconds=600.0, seed=seed)
    print(result)
    assert not result.wrong, "\n\n".join(result.wrong)
    assert min(result.faults[kind] for kind in ("full disks", "members replaced", "late copies")) > 0


@pytest.mark.long
@pytest.mark.alone
def test_workers_outlast_typos_alarms_and_restarts(tmp_path: Path, seed: int) -> None:
    """Fails when a worker hangs or exits, or a flag does not reach a process whose member follows the leader."""
    pytest.importorskip("gunicorn")
    result = guests.run(tmp_path, seconds=30.0, seed=seed)
    print(result)
    assert not result.wrong, "\n\n".join(result.wrong)
    assert math.inf not in result.delays_s
    fast_enough(len(result.delays_s) > 100 and result.counts["alarms"] > 20, "too little was done")
    fast_enough(not result.late, f"{result.late} flags arrived late")
