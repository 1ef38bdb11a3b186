"""The fixtures leave a small directory that can still be opened."""

import os
import subprocess
import sys

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure

pytestmark = pytest.mark.uninstrumented

VALUE = b"paid" + bytes(300_000)  # ends like the unused part of a log
TESTS = """
def test_store(tenure_store):
    tenure_store.set("order", b"paid" + bytes(300_000), timeout=60)

def test_cluster(tenure_cluster):
    pass
"""


def test_fixtures_free_the_unused_part_of_their_logs_and_keep_the_data(tmp_path):
    (tmp_path / "test_shop.py").write_text(TESTS)
    (tmp_path / "pytest.ini").touch()
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "--basetemp", "runs"],
        cwd=tmp_path, env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}, capture_output=True, text=True,
        check=False, timeout=2 * HANG_S,
    )  # fmt: skip
    assert "2 passed" in done.stdout, done.stdout + done.stderr
    logs = [log for test in ("store", "cluster") for log in (tmp_path / f"runs/test_{test}0").rglob("wal-*.log")]
    assert len(logs) >= 4
    assert sum(log.stat().st_blocks for log in logs) * 512 < 8 << 20
    with tenure.open(tmp_path / "runs/test_store0/tenure", config=STABLE) as store:
        assert store["order"] == VALUE
