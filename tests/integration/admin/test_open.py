"""`tenure.open(admin=...)`: the endpoint starts, moves and ends with the member."""

from __future__ import annotations

import subprocess
import sys

import pytest
from tests.integration.cli.processes import environment, wait_until
from tests.integration.sharing.workers import keepers
from tests.ports import free_addresses

import tenure
import tenure.admin
from tenure.admin.client import ask_status, exchange
from tenure.errors import InvalidArgument

from .endpoints import TOKEN


def test_members_know_each_other_and_their_endpoints_end_with_them(tmp_path):
    a, b, c, d = free_addresses("abcd").values()
    group = {"cluster": "shop", "members": {1: a, 2: b}, "admin": {1: c, 2: d}}
    with tenure.open(tmp_path / "1", **group), tenure.open(tmp_path / "2", member_id=2, **group):
        wait_until(lambda: "report" in exchange(c, "GET", "/page/group", timeout=10)[1]["members"][1], "a report")
    with pytest.raises(ConnectionError):
        ask_status(c)


def test_bad_arguments_are_named_and_leave_the_directory_free(tmp_path):
    for arguments in ({"admin": {2: "127.0.0.1:0"}}, {"admin": 7131}, {"admin": "127.0.0.1:0", "admin_token": "short"}):
        with pytest.raises(InvalidArgument, match=r"^admin"):
            tenure.open(tmp_path, **arguments)


HOLDER = """
import sys, tenure
with tenure.open(sys.argv[1], shared=True, admin=sys.argv[2], admin_token=sys.argv[3]):
    print(flush=True)
    sys.stdin.read()
"""


def test_the_endpoint_and_its_token_follow_a_shared_member(tmp_path):
    address = free_addresses([1])[1]
    command = [sys.executable, "-c", HOLDER, tmp_path, address, TOKEN]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment()) as holder:
        assert holder.stdout.readline()
        with tenure.open(tmp_path, shared=True) as store:
            store["kept"] = b"1"
            assert ask_status(address, timeout=10)["pid"] == holder.pid
            with pytest.raises(InvalidArgument, match="admin="):
                tenure.admin.serve(store)
            holder.kill()
            wait_until(lambda: ask_status(address)["pid"] == store.holder_pid != holder.pid, "the takeover", 40)
            assert store["kept"] == b"1"
            assert exchange(address, "POST", "/page/keys", {}, timeout=10)[0] == 401
            assert exchange(address, "POST", "/page/keys", {}, timeout=10, token=TOKEN)[1]["total"] == 1
    wait_until(lambda: not keepers(tmp_path), "the end of the keeper", 30)
