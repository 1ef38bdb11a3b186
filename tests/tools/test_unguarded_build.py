"""The build without the lease expiry check must never reach users."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.faults.unguarded import ROOT
from tests.harness.compiled_sources import same_version


@pytest.mark.uninstrumented
@pytest.mark.parametrize(
    "command",
    [
        ["build_ext", "--inplace"],
        ["build_ext", "--build-lib", "build/lib-elsewhere"],
        ["build_py"],
        ["bdist_wheel", "--dist-dir", "wheels"],
        ["editable_wheel", "--dist-dir", "wheels"],
    ],
    ids=" ".join,
)
def test_build_without_expiry_check_cannot_be_installed_or_packaged(command: list[str], tmp_path: Path) -> None:
    command = [str(tmp_path / part) if part in ("wheels", "build/lib-elsewhere") else part for part in command]
    refused = subprocess.run(
        [sys.executable, "setup.py", "--quiet", *command],
        cwd=ROOT,
        env={**os.environ, **same_version(), "TENURE_WITHOUT_EXPIRY_CHECK": "1", "TENURE_ONLY": "_core"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert refused.returncode != 0
    assert "TENURE_WITHOUT_EXPIRY_CHECK=1 is unsafe" in refused.stderr
    assert not list(tmp_path.rglob("*.so")) + list(tmp_path.rglob("*.whl"))
