"""Backups, restores and imports between this build and an older one that cannot jump. `make mixed` runs them."""

import subprocess
import sys
lazy from pathlib import Path

import pytest
from tests.faults.mixed_marks import needs_previous_release
from tests.faults.previous import previous_commit, previous_packages
from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S
from tests.integration.migration.servers import tenure as run

import tenure

pytestmark = needs_previous_release

SERVE = """
import sys, tenure
with tenure.open(sys.argv[1], redis=sys.argv[2]) as store:
    print("ready", flush=True)
    sys.stdin.read()
"""


@pytest.fixture(scope="module")
def former() -> list[str]:
    """The command that runs the older build's Python."""
    packages = previous_packages(previous_commit(), commands=True)
    if (packages.parent / "cython/tenure/_store/state/jumps.pyx").exists():
        pytest.skip("the older build can jump too")
    return ["env", f"PYTHONPATH={packages}", sys.executable]


def run_former(former: list[str], *arguments: object) -> subprocess.CompletedProcess[str]:
    command = [*former, "-m", "tenure", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, check=False)


def create_store(directory: Path) -> None:
    with tenure.open(directory) as store:
        store["motto"] = b"onward"


@pytest.mark.timeout(1800)
def test_older_build_restores_our_backup_but_refuses_our_restored_directory(tmp_path: Path, former: list[str]) -> None:
    create_store(tmp_path / "data")
    run("backup", tmp_path / "backup", "--url", tmp_path / "data")
    assert run_former(former, "restore", tmp_path / "backup", tmp_path / "theirs").returncode == 0
    assert run_former(former, "get", "motto", "--url", tmp_path / "theirs").stdout == "onward\n"
    assert run_former(former, "backup", tmp_path / "their.backup", "--url", tmp_path / "theirs").returncode == 0
    run("restore", tmp_path / "their.backup", tmp_path / "ours")
    assert "newer" in run_former(former, "get", "motto", "--url", tmp_path / "ours").stderr
    assert run("get", "motto", "--url", tmp_path / "ours") == "onward\n"


@pytest.mark.timeout(1800)
def test_lost_keys_return_to_an_older_member_through_a_file(tmp_path: Path, former: list[str]) -> None:
    create_store(tmp_path / "data")
    run("backup", tmp_path / "backup", "--url", tmp_path / "data")
    run("restore", tmp_path / "backup", tmp_path / "restored")
    source, target = free_addresses([1, 2]).values()
    command = [*former, "-c", SERVE, str(tmp_path / "live"), target]
    with (
        Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as older,
        tenure.open(tmp_path / "restored", redis=source),
        tenure.connect(target, timeout=HANG_S) as client,
    ):
        assert older.stdout.readline()
        assert "upgrade all its members" in run("import", f"redis://{source}", f"redis://{target}", code=2)
        run("export", f"redis://{source}", tmp_path / "dump.rdb")
        assert "may go down" in run("import", tmp_path / "dump.rdb", f"redis://{target}")
        assert client["motto"] == b"onward"
