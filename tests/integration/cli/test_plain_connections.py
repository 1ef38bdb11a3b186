"""Clients without TLS send a credential to another machine only if it accepts plain connections."""

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness import netns
from tests.harness.certificates import Authority
from tests.harness.processes import PACKAGES
from tests.harness.waiting import HANG_S


@pytest.mark.parametrize("is_plain", [False, True])
def test_credentials_wait_for_a_plain_answer(tmp_path, is_plain):
    if not netns.available():
        pytest.skip("needs network namespaces")
    issued = Authority(tmp_path).issue()
    files = () if is_plain else (issued.certificate, issued.key)
    environment = os.environ | {"PYTHONPATH": f"{PACKAGES}:{Path(__file__).parents[3]}"}
    with contextlib.closing(netns.Namespaces((1, 2))) as network:
        program = [sys.executable, "-m", "tests.integration.cli.plain_clients", network.host(1), *files]
        printed = subprocess.check_output(
            [*network.command(1), *program], cwd=tmp_path, env=environment, timeout=4 * HANG_S
        )
    assert json.loads(printed) == {name: [is_plain, is_plain] for name in ("blocking", "asyncio", "export", "admin")}
