"""The addresses in the ready line of `tenure serve` can be passed to other commands."""

import json
import socket
import subprocess
import sys

import pytest
from tests.harness.waiting import HANG_S

TENURE = [sys.executable, "-m", "tenure"]


def has_ipv6():
    try:
        with socket.create_server(("::1", 0), family=socket.AF_INET6):
            return True
    except OSError:
        return False


@pytest.mark.parametrize("host", ["127.0.0.1", *(["[::1]"] if has_ipv6() else [])])
def test_status_accepts_the_admin_address_of_the_ready_line(tmp_path, host):
    options = ["--id", "1", "--cluster", "shop", "--directory", tmp_path, "--member", f"1=localhost:0,admin={host}:0"]
    with subprocess.Popen([*TENURE, "serve", *options], stdout=subprocess.PIPE) as member:
        try:
            admin = json.loads(member.stdout.readline())["admin"]
            status = subprocess.run(
                [*TENURE, "status", "--admin", admin], check=False, capture_output=True, timeout=HANG_S
            )
        finally:
            member.kill()
    assert admin.startswith(f"{host}:")
    assert b"member" in status.stdout, status.stderr
