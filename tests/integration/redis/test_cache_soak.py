"""A short run of `python -m tests.soak.cache`."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.skips import installed
from tests.harness.waiting import HANG_S


@pytest.mark.long
def test_django_cache_and_sessions_work_when_data_is_twice_the_memory_limit():
    pytest.importorskip("django")
    installed("redis-server")
    command = [sys.executable, "-m", "tests.soak.cache", "--minutes", "0.2", "--mib", "4", "--rate", "500"]
    done = subprocess.run(
        command, cwd=Path(__file__).parents[3], capture_output=True, text=True, timeout=4 * HANG_S, check=False
    )
    assert (done.returncode, done.stdout.splitlines()[-1:]) == (0, ["passed"]), done.stdout + done.stderr
