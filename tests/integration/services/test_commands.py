"""CLI commands for keys, locks and schedules, `serve --check`, and shell completion."""

import dataclasses
import json
import os
import queue
import socket
import subprocess
import time
from datetime import UTC, datetime, timedelta

import pytest
from click.testing import CliRunner
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli import processes

import tenure
from tenure._api import problems
from tenure.cli import keys
from tenure.cli.app import app


@pytest.fixture
def run(addresses):
    return lambda *arguments, **how: CliRunner().invoke(app, arguments, env={"TENURE_REDIS": addresses}, **how)


def test_set_and_get_round_trip_text_and_binary_values(cluster, run):
    assert run("set", "größe", "zwölf", "--ex", "100").exit_code == 0
    assert cluster.leader.ttl("größe") <= 100
    assert run("get", "größe").output == "zwölf\n"
    run("set", "blob", "-", input=bytes(range(256)))
    assert run("get", "blob", "--raw").stdout_bytes == bytes(range(256))
    missing = run("get", "none")
    assert (missing.exit_code, missing.output) == (1, "tenure: the key 'none' does not exist\n")


def test_set_and_delete_warn_if_a_running_process_rejects_the_setting(connect, run, monkeypatch):
    def notices():
        return [one for one in problems.list_problems(store._backend) if one.kind == "setting_invalid"]

    def after_the_reaction(*arguments):
        errors = tenure.feed_of(settings).errors
        wait_until(lambda: len(notices()) == len(errors), "the process has reported its errors")
        warn_of_rejection(*arguments)

    store, warn_of_rejection = connect(), keys.warn_of_rejection
    monkeypatch.setattr(keys, "warn_of_rejection", after_the_reaction)
    monkeypatch.setattr(keys, "LISTING_TIMEOUT_S", HANG_S)
    store.json["shop/size"] = 1
    settings = store.settings("shop/", dataclasses.make_dataclass("Shop", [("size", int)]))
    for command, is_rejected in [
        ("set shop/size many", True),
        ("set shop/other many", False),
        ("set shop/size 2", False),
        ("delete shop/size", True),
    ]:
        done = run(*command.split())
        assert (done.exit_code, done.stderr.count("\n") <= 1) == (0, True)
        warning = f"warning: process {os.getpid()} on {socket.gethostname()} rejects this change"
        assert (warning in done.stderr) == is_rejected, command
    assert settings.size == 2


def test_delete_and_ttl_commands_print_results_and_fail_for_missing_keys(cluster, run):
    cluster.leader.set_many({"a": b"", "b": b"", "c": b""})
    cluster.leader.expire("a", ex=1000)
    assert 900 < float(run("ttl", "a").output) <= 1000
    assert run("ttl", "b").output == "inf\n"
    assert run("delete", "a", "b", "none").output == "2\n"
    assert list(cluster.leader.keys()) == [b"c"]
    assert [run(*one).exit_code for one in (("ttl", "a"), ("delete", "a"), ("delete",))] == [1, 1, 2]


def test_schedules_command_shows_last_and_next_run(cluster, run):
    assert run("schedules").output == "No schedule has been declared.\n"
    ran = {"due_ms": 1_767_232_800_000, "state": "failed", "attempt": 2, "token": 7, "error": "no\n\x1b[2J"}
    records = {
        "daily": ran | {"every": "03:00", "tz": "Asia/Kolkata"},
        "earlier release": ran,
        "interval": ran | {"every": "900s", "tz": "UTC", "state": "new"},
        "cron": ran | {"every": "0 0 1 1 *", "tz": "UTC"},
        "odd": ran | {"every": [], "tz": 5},
        "text": "text",
    }
    cluster.leader.json.set_many({f"tenure:schedule:{name}": one for name, one in records.items()})
    rows = {row["name"]: row for row in map(json.loads, run("schedules", "--json").output.splitlines())}
    now = datetime.now(UTC)
    assert rows["daily"]["last_run"] == "2026-01-01T07:30:00+05:30"
    assert rows["daily"]["next_run"].endswith("T03:00:00+05:30")
    assert (rows["earlier release"]["last_run"], rows["odd"]["next_run"]) == ("2026-01-01T02:00:00+00:00", None)
    assert rows["interval"]["last_run"] is None
    assert abs(datetime.fromisoformat(rows["interval"]["next_run"]) - now) < timedelta(minutes=16)
    assert rows["cron"]["next_run"].endswith("-01-01T00:00:00+00:00")
    assert rows["text"]["state"] == "invalid"
    lines = run("schedules").output.splitlines()
    assert len(lines) == 1 + len(records)
    assert lines[2].split() == [
        "daily",
        "03:00",
        *map(rows["daily"].get, ["last_run", "state", "next_run"]),
        "no\\n\\x1b[2J",
    ]


def test_cli_triggers_a_scheduled_job_in_another_process(connect, run):
    runs = queue.Queue()
    schedule = connect().every("@yearly", name="report", tz="Europe/Berlin")(runs.put)
    (row,) = map(json.loads, wait_until(lambda: run("schedules", "--json").output).splitlines())
    assert (row["last_run"], datetime.fromisoformat(row["next_run"])) == (None, schedule.next_run())
    assert run("schedules", "--run", "report").exit_code == 0
    assert runs.get(timeout=HANG_S).attempt == 1
    wait_until(lambda: json.loads(run("schedules", "--json").output)["state"] == "done")


def test_cli_requests_a_run_only_for_a_known_schedule(cluster, run):
    cluster.leader.json["tenure:schedule:job"] = {"due_ms": 0, "state": "new", "attempt": 0, "token": 0, "error": None}
    assert (run("schedules", "--run", "jbo").exit_code, run("schedules", "--run", "job").exit_code) == (1, 0)
    ((key, asked_ms),) = cluster.leader.json.items("tenure:schedule-request:")
    assert (key, asked_ms / 1000) == (b"tenure:schedule-request:job", pytest.approx(time.time(), abs=60))


def test_keys_command_matches_prefix_literally_and_escapes_output(cluster, run):
    many = [f"a{number:04}" for number in range(2500)]
    cluster.leader.set_many(dict.fromkeys([*many, b"a*\x1b[2J\n\xff"], b""))
    assert run("keys", "a*").output == "a*\\x1b[2J\\n\\xff\n"
    assert json.loads(run("keys", "a*", "--json").output) == {"key": "a*\x1b[2J\n\udcff"}
    assert run("keys").output.splitlines()[1:] == many


def test_locks_command_lists_locks_and_roles_but_hides_internal_locks(cluster, run):
    begun, store = datetime.now(UTC) - timedelta(seconds=2), cluster.leader
    with store.lock("nightly", ttl=100) as lock, store.elected("chief", ttl=100) as role, store.lock(b"\0own"):
        rows = [json.loads(line) for line in run("locks", "--json").output.splitlines()]
        assert run("locks").output.splitlines()[2].split()[-3:] == [str(os.getpid()), socket.gethostname(), "nightly"]
    assert all(0 < row.pop("ttl_s") < 101 for row in rows)
    assert all(begun <= datetime.fromisoformat(row.pop("since")) <= datetime.now(UTC) for row in rows)
    assert {(row.pop("host"), row.pop("pid")) for row in rows} == {(socket.gethostname(), os.getpid())}
    assert rows == [
        {"kind": "role", "name": "chief", "token": role.token, "is_revoked": False},
        {"kind": "lock", "name": "nightly", "token": lock.token, "is_revoked": False},
    ]
    assert run("locks").output == "No lock is held.\n"


def test_watch_command_prints_each_change_immediately(cluster, addresses):
    command = [*processes.TENURE, "watch", "a/", "--count", "2", "--redis", addresses]
    with Process(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=processes.environment()
    ) as watcher:
        assert "watching" in watcher.read_line()
        cluster.leader.set_many({"a/1": b"on", "b": b""})
        assert watcher.read_line() == "set\ta/1\ton\n"
        del cluster.leader["a/1"]
        assert watcher.stdout.read() == "deleted\ta/1\n"
        assert watcher.wait(HANG_S) == 0


def test_missing_password_and_stopped_member_give_helpful_errors(tmp_path, run):
    file = tmp_path / "password"
    file.write_bytes(b"\xef\xbb\xbfsesame\r\n")
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", redis_password="sesame") as store:
        address = store.engine.redis_address
        assert "--password-file" in run("keys", "--redis", address).output
        assert run("keys", "--redis", address, "--password-file", str(file)).exit_code == 0
    stopped = run("keys", "--redis", address, "--timeout", "0.05")
    assert stopped.exit_code == 1
    assert address in stopped.output


@pytest.mark.parametrize(
    ("second", "complaint"),
    [
        ('peer = "localhost:7102"', None),
        ('peer = "127.0.0.1:7101"', "member 1 has the same address"),
        (
            'peer = "127.0.0.1:7102"\nredis_listen = "0.0.0.0:7122"',
            "needs certificate_file with its key_file and redis_password_file",
        ),
        ('peer = "127.0.0.1:7102"\n[config]\nsecret_file = "none"', "secret_file: cannot read"),
    ],
)
def test_config_check_validates_every_member_without_opening_a_store(tmp_path, second, complaint):
    file = tmp_path / "cluster.toml"
    file.write_text(f'cluster = "shop"\ndirectory = "d"\n[members.1]\npeer = "127.0.0.1:7101"\n[members.2]\n{second}')
    done = processes.tenure("serve", "--check", str(file))
    if complaint is None:
        assert (done.returncode, done.stdout.count("are valid")) == (0, 2)
    else:
        assert done.returncode == 2
        assert complaint in done.stderr
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.parametrize(("typed", "offered"), [("tenure loc", "locks"), ("tenure get --ra", "--raw")])
def test_shell_completion_offers_commands_and_options(typed, offered):
    asked = {"_TENURE_COMPLETE": "bash_complete", "COMP_WORDS": typed, "COMP_CWORD": str(typed.count(" "))}
    assert CliRunner().invoke(app, env=asked, prog_name="tenure").output == f"plain,{offered}\n"
