"""`tenure get`, `set`, `keys`, `watch`, `locks`, `serve --check`, and completion."""

import json
import subprocess

import pytest
from click.testing import CliRunner
from tests.integration.cli import processes

import tenure
from tenure._api.codec import locks
from tenure._api.services.limit_credit import CLAIM
from tenure.cli.app import app


@pytest.fixture
def run(addresses):
    return lambda *arguments, **how: CliRunner().invoke(app, arguments, env={"TENURE_REDIS": addresses}, **how)


def test_get_and_set(cluster, run):
    assert run("set", "größe", "zwölf", "--ex", "100").exit_code == 0
    assert cluster.leader.ttl("größe") <= 100
    assert run("get", "größe").output == "zwölf\n"
    run("set", "blob", "-", input=bytes(range(256)))
    assert run("get", "blob", "--raw").stdout_bytes == bytes(range(256))
    missing = run("get", "none")
    assert (missing.exit_code, missing.output) == (1, "tenure: the key 'none' does not exist\n")


def test_keys_takes_the_prefix_literally_and_escapes_what_it_prints(cluster, run):
    many = [f"a{number:04}" for number in range(2500)]
    cluster.leader.set_many(dict.fromkeys([*many, b"a*\x1b[2J\n\xff"], b""))
    assert run("keys", "a*").output == "a*\\x1b[2J\\n\\xff\n"
    assert json.loads(run("keys", "a*", "--json").output) == {"key": "a*\x1b[2J\n\udcff"}
    assert run("keys").output.splitlines()[1:] == many


def test_locks(cluster, run):
    cluster.leader._backend.send(locks.encode(locks.TAKE, CLAIM + b"of a rate limit", 1, 100_000), None)
    with cluster.leader.lock("nightly", ttl=100) as lock, cluster.leader.elected("chief", ttl=100) as role:
        rows = [json.loads(line) for line in run("locks", "--json").output.splitlines()]
        assert "s  nightly\n" in run("locks").output
    assert all(0 < row.pop("ttl_s") < 101 for row in rows)
    assert rows == [
        {"kind": "role", "name": "chief", "token": role.token},
        {"kind": "lock", "name": "nightly", "token": lock.token},
    ]
    assert run("locks").output == "No lock is held.\n"


def test_watch_prints_each_change_at_once(cluster, addresses):
    command = [*processes.TENURE, "watch", "a/", "--count", "2", "--redis", addresses]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=processes.environment()
    ) as watcher:
        try:
            assert "watching" in watcher.stdout.readline()
            cluster.leader.set_many({"a/1": b"on", "b": b""})
            assert watcher.stdout.readline() == "set\ta/1\ton\n"
            del cluster.leader["a/1"]
            assert watcher.stdout.read() == "deleted\ta/1\n"
            assert watcher.wait(30) == 0
        finally:
            watcher.kill()


def test_a_missing_password_and_a_stopped_member_are_explained(tmp_path, run):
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
        ('peer = "127.0.0.1:7102"\nredis_listen = "0.0.0.0:7122"', "needs certificate_file and redis_password_file"),
        ('peer = "127.0.0.1:7102"\n[config]\nsecret_file = "none"', "secret_file: cannot read"),
    ],
)
def test_serve_check_validates_every_member_and_opens_nothing(tmp_path, second, complaint):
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
def test_completion(typed, offered):
    asked = {"_TENURE_COMPLETE": "bash_complete", "COMP_WORDS": typed, "COMP_CWORD": str(typed.count(" "))}
    assert CliRunner().invoke(app, env=asked, prog_name="tenure").output == f"plain,{offered}\n"
