"""Runs 27 of etcd/raft's 41 data files against this core. `PASSING` lists them."""

import os
import shutil
from pathlib import Path

import pytest
from tests.conformance.datadriven import find_files, main, run_file

ROOT = Path(__file__).resolve().parents[2]
IN_A_CHECKOUT = {"interaction": "testdata", "confchange": "confchange/testdata", "quorum": "quorum/testdata"}

PASSING = {
    "confchange/joint_autoleave.txt",
    "confchange/joint_idempotency.txt",
    "confchange/simple_idempotency.txt",
    "confchange/simple_promote_demote.txt",
    "confchange/update.txt",
    "confchange/zero.txt",
    "interaction/async_storage_writes.txt",
    "interaction/campaign.txt",
    "interaction/campaign_learner_must_vote.txt",
    "interaction/checkquorum.txt",
    "interaction/confchange_disable_validation.txt",
    "interaction/confchange_v1_add_single.txt",
    "interaction/confchange_v1_remove_leader.txt",
    "interaction/confchange_v2_add_double_auto.txt",
    "interaction/confchange_v2_add_double_implicit.txt",
    "interaction/confchange_v2_add_single_auto.txt",
    "interaction/confchange_v2_add_single_explicit.txt",
    "interaction/forget_leader.txt",
    "interaction/forget_leader_prevote_checkquorum.txt",
    "interaction/forget_leader_read_only_lease_based.txt",
    "interaction/heartbeat_resp_recovers_from_probing.txt",
    "interaction/prevote.txt",
    "interaction/replicate_pause.txt",
    "interaction/single_node.txt",
    "interaction/snapshot_succeed_via_app_resp.txt",
    "quorum/joint_vote.txt",
    "quorum/majority_commit.txt",
}


def copy_from_checkout(checkout: Path, target: Path) -> Path:
    """Copy the `PASSING` files into folders named after their test environment."""
    for kind, name in (entry.split("/") for entry in PASSING):
        (target / kind).mkdir(parents=True, exist_ok=True)
        shutil.copyfile(checkout / IN_A_CHECKOUT[kind] / name, target / kind / name)
    return target


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    configured = os.environ.get("TENURE_CONFORMANCE")
    found = Path(configured or ROOT / "build" / "conformance") / "etcd-raft"  # a checkout, or only the files above
    if not found.is_dir():
        message = f"no checkout of etcd-io/raft in {found}; see docs/internals/running-tests.md"
        if configured:
            pytest.fail(message)
        pytest.skip(message)
    return copy_from_checkout(found, tmp_path_factory.mktemp("etcd-raft")) if (found / "go.mod").exists() else found


def test_unlisted_files_in_a_checkout_are_ignored(folder: Path, tmp_path: Path) -> None:
    for kind, place in IN_A_CHECKOUT.items():
        shutil.copytree(folder / kind, tmp_path / "checkout" / place)
        (tmp_path / "checkout" / place / "other.txt").write_text("unknown\n----\nok\n")
    copy = copy_from_checkout(tmp_path / "checkout", tmp_path / "copy")
    assert {str(path.relative_to(copy)) for path in find_files([copy])} == PASSING
    assert run_file(copy / "quorum" / "joint_vote.txt").result == "PASS"


def test_data_files_match_the_expected_list(folder: Path) -> None:
    assert {str(path.relative_to(folder)) for path in find_files([folder])} == PASSING


@pytest.mark.parametrize("name", sorted(PASSING))
def test_etcd_raft_file_passes(folder: Path, name: str) -> None:
    outcome = run_file(folder / name)
    assert (outcome.result, outcome.reason) == ("PASS", "")


def test_cli_prints_one_line_per_file_and_the_totals(folder: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([str(folder)]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == len(PASSING) + 1
    assert lines[-1] == f"{len(PASSING)} passed, 0 failed"
