"""systemd accepts the unit in `deploy/`, and its command starts a member. No test runs it under systemd itself."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.ports import free_addresses
from tests.harness.processes import plain
from tests.integration.cli.processes import Served

UNIT = Path(__file__).parents[3] / "deploy" / "tenure@.service"
PROGRAM = "/opt/tenure/bin/tenure"


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd-analyze")
def test_unit_passes_systemd_analyze_verify(tmp_path):
    unit = tmp_path / "tenure@1.service"
    unit.write_text(UNIT.read_text().replace(PROGRAM, sys.executable))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, env=plain(), check=False)
    assert done.returncode == 0, done.stderr
    assert unit.name not in done.stderr


def test_service_uses_the_state_directory_and_stops_cleanly(tmp_path):
    unit = dict(re.findall(r"^(\w+)=(.*)", UNIT.read_text().replace("%i", "1"), re.MULTILINE))
    (tmp_path / "etc/tenure").mkdir(parents=True)
    settings = f'cluster = "shop"\n[members.1]\npeer = "{free_addresses([1])[1]}"\n'
    (tmp_path / "etc/tenure/cluster.toml").write_text(settings)
    arguments = unit["ExecStart"].removeprefix(f"{PROGRAM} serve").replace(" /", f" {tmp_path}/").split()
    member = Served(*arguments, log=tmp_path / "log")
    try:
        assert member.end() == 0
    finally:
        member.clean_up()
    assert (tmp_path / "var/lib" / unit["StateDirectory"] / "identity").exists()
