"""`examples/bank`, started as its README says: three processes, one of which is killed."""

import json
import os
import re
import signal
import subprocess
import sys
import urllib.error
import urllib.request

import pytest
from tests.harness.ports import free_ports
from tests.harness.processes import PACKAGES, Process
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, wait_until

pytestmark = pytest.mark.uninstrumented


def ask(port, path, body=None):
    data = json.dumps(body).encode() if isinstance(body, dict) else body
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", data, timeout=HANG_S) as reply:
            return reply.status, json.load(reply)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)
    except urllib.error.URLError:
        return 503, None


def answered(port, path, body=None):
    """Retry a request while it fails with 503."""
    return wait_until(lambda: (reply := ask(port, path, body))[0] != 503 and reply, f"{path} is answered")


def post(port, path, body):
    """POST a change. If its outcome is unknown, check the accounts before retrying."""
    before = answered(port, "/accounts")
    while answered(port, path, body)[0] == 504 and answered(port, "/accounts") == before:
        pass


@pytest.mark.long
def test_three_servers_share_their_accounts_and_survive_a_kill_and_a_restart(tmp_path):
    *http, one, two, three = free_ports(6)
    command = [sys.executable, ROOT / "examples/bank/three_members.py", "--http", *http, "--peers", one, two, three]
    options = {"cwd": tmp_path, "env": os.environ | {"PYTHONPATH": str(PACKAGES)}, "stdout": subprocess.PIPE}
    with Process(command, log=tmp_path / "log", text=True, **options) as bank:
        try:
            pids = [int(re.search(r"process (\d+)", bank.read_line())[1]) for _ in http]
            post(http[0], "/deposits", {"payee": "ann", "cents": 500})
            post(http[1], "/deposits", {"payee": "bö b", "cents": 1})
            assert answered(http[2], "/accounts/b%C3%B6%20b") == (200, {"cents": 1})
            assert answered(http[2], "/accounts/nobody")[0] == 404
            for body in (b"", b"[]", b"[" * 4000, {"payee": "ann", "cents": -1}, {"payee": 1, "cents": 1}):
                assert answered(http[2], "/deposits", body)[0] == 400
            overdraft = {"payer": "ann", "payee": "bö b", "cents": 501}
            refusal = wait_until(lambda: (reply := answered(http[1], "/transfers", overdraft))[0] != 504 and reply)
            assert refusal == (409, {"error": "ann has less than 501 cents"})
            os.kill(pids[0], signal.SIGKILL)
            post(http[1], "/transfers", overdraft | {"cents": 200})
            assert answered(http[2], "/accounts") == (200, {"ann": 300, "bö b": 201})
        finally:
            status = bank.stop()
        assert status == 0
    with Process(command, log=tmp_path / "log", **options) as bank:
        try:
            for port in http:  # wait for startup; stopping earlier prints a traceback
                assert answered(port, "/accounts") == (200, {"ann": 300, "bö b": 201})
        finally:
            bank.stop()
    assert "Traceback" not in (tmp_path / "log").read_text()
