"""The lifecycle of the endpoint started by `tenure.open(admin=...)`."""

import contextlib
import re
import subprocess
import sys
from dataclasses import replace

import pytest
from click.testing import CliRunner
from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER, environment
from tests.integration.sharing.workers import keepers
from tests.surface.running_member import asked

import tenure
from tenure.admin.client import ask_status, exchange
from tenure.cli.app import app
from tenure.errors import InvalidArgument

from .endpoints import TOKEN


def test_admin_endpoint_reports_on_peers_and_closes_with_the_store(tmp_path):
    a, b, c, d = free_addresses("abcd").values()
    group = {"cluster": "shop", "members": {1: a, 2: b}, "admin": {1: c, 2: d}}
    with tenure.open(tmp_path / "1", **group), tenure.open(tmp_path / "2", member_id=2, **group):
        wait_until(
            lambda: "report" in exchange(c, "GET", "/page/group", timeout=HANG_S)[1]["members"][1],
            "a report",
            ignoring=NO_ANSWER,
        )
    with pytest.raises(ConnectionError):
        ask_status(c)


@pytest.mark.parametrize("knows_the_others", [True, False])
def test_status_lists_every_member_and_fails_while_a_voter_is_down(tmp_path, knows_the_others):
    free = list(free_addresses(range(6)).values())
    members, admins = dict(enumerate(free[:3], 1)), dict(enumerate(free[3:], 1))
    group = {"cluster": "shop", "members": members, "config": replace(STABLE, shutdown_timeout_s=2.0)}

    def start(id):
        admin = admins if knows_the_others else admins[id]
        return tenure.open(tmp_path / str(id), member_id=id, admin=admin, **group)

    def status(*options):
        shown = CliRunner().invoke(app, ["status", *options, admins[leader]], catch_exceptions=False)
        return shown.exit_code, dict(re.findall(r"^ *(\d) +(no answer|\w+)", shown.output, re.MULTILINE))

    with contextlib.ExitStack() as stack:
        stores = {id: stack.enter_context(start(id)) for id in members}
        stores[1].set("founded", b"1", timeout=HANG_S)
        leader = stores[1].engine.wait_for_leader()
        other = leader % 3 + 1
        up, down = ("follower", "no answer") if knows_the_others else ("connected", "unreachable")
        states = {str(id): "leader" if id == leader else up for id in members}
        assert status("--wait", "30") == (0, states)
        stores[other].close()
        wait_until(lambda: status()[0] == 1, "the loss of the voter", ignoring=NO_ANSWER)
        assert status("--wait", "0.2") == (1, states | {str(other): down})


def test_open_and_serve_report_the_same_for_one_settings_file(tmp_path):
    peer, redis, admin = free_addresses("abc").values()
    (file := tmp_path / "cluster.toml").write_text(
        f'cluster = "shop"\nio_threads = 2\n[config]\nstall_limit_s = {HANG_S}\n'
        f'[members.1]\npeer = "{peer}"\nredis = "{redis}"\nadmin = "{admin}"\ndirectory = "data"\n'
    )

    def fields_and_thread_metrics():
        wait_until(lambda: ask_status(admin, timeout=HANG_S)["state"] == "leader", "an election", ignoring=NO_ANSWER)
        metrics = re.findall(r"^tenure_redis_thread_\S+", asked(admin, "/metrics"), re.MULTILINE)
        return ask_status(admin, timeout=HANG_S).keys() - {"latencies", "lapses"}, metrics

    with tenure.open(file):
        embedded_fields, embedded_metrics = fields_and_thread_metrics()
    with Process([sys.executable, "-m", "tenure.cli", "serve", str(file)], log=tmp_path / "log", env=environment()):
        served_fields, served_metrics = fields_and_thread_metrics()
    assert 'tenure_redis_thread_clients{thread="2"}' in embedded_metrics
    assert embedded_metrics == served_metrics
    assert served_fields ^ embedded_fields == {"data_version", "directory", "dynamodb_address", "events", "state_hash"}


def test_invalid_admin_arguments_raise_and_leave_the_directory_unlocked(tmp_path):
    for arguments in ({"admin": {2: "127.0.0.1:0"}}, {"admin": 7131}, {"admin": "127.0.0.1:0", "admin_token": "short"}):
        with pytest.raises(InvalidArgument, match=r"^admin"):
            tenure.open(tmp_path, **arguments)


HOLDER = """
import sys, tenure
with tenure.open(sys.argv[1], shared=True, admin=sys.argv[2], admin_token=sys.argv[3]):
    print(flush=True)
    sys.stdin.read()
"""


def test_admin_endpoint_and_token_survive_a_shared_member_takeover(tmp_path):
    address = free_addresses([1])[1]
    command = [sys.executable, "-c", HOLDER, tmp_path, address, TOKEN]
    with Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment()) as holder:
        assert holder.stdout.readline()
        with tenure.open(tmp_path, shared=True) as store:
            store["kept"] = b"1"
            assert ask_status(address, timeout=HANG_S)["pid"] == holder.pid
            holder.kill()
            wait_until(
                lambda: ask_status(address)["pid"] == store.holder_pid != holder.pid, "the takeover", ignoring=NO_ANSWER
            )
            assert store["kept"] == b"1"
            assert exchange(address, "POST", "/page/keys", {}, timeout=HANG_S)[0] == 401
            assert exchange(address, "POST", "/page/keys", {}, timeout=HANG_S, token=TOKEN)[1]["total"] == 1
    wait_until(lambda: not keepers(tmp_path), "the end of the keeper", ignoring=NO_ANSWER)
