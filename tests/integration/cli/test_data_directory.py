"""Key commands on a data directory that is shared, stopped, exclusively locked or mistyped."""

import dataclasses
import json
import os
import select
import socket
import subprocess

import pytest
import redis
from click.testing import CliRunner
from tests.harness.ports import free_addresses
from tests.harness.processes import Process
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli import processes
from tests.integration.sharing.workers import keepers

import tenure
from tenure.cli.app import app
from tenure.engine._directory import members_file
from tenure.errors import StoreFull


@pytest.fixture
def directory(tmp_path):
    yield tmp_path / "data"
    wait_until(lambda: not keepers(tmp_path))


@pytest.fixture
def run(directory):
    """Run a command with --directory, overriding an invalid TENURE_REDIS."""
    return lambda *arguments: CliRunner().invoke(
        app, [*arguments, "--directory", str(directory)], env={"TENURE_REDIS": "no address"}
    )


@pytest.fixture
def named():
    return {"cluster": "shop", "member_id": 7, "members": free_addresses([7])}


@pytest.mark.parametrize("has_name", [False, True])
def test_every_command_opens_a_stopped_store(directory, run, named, has_name):
    arguments = named if has_name else {}
    with tenure.open(directory, **arguments) as store:
        store.set_many({"a": b"1", "b": b"2"})
    addresses = members_file.read(directory).addresses
    for command, output in [
        ("get a", "1\n"),
        ("set c 3", ""),
        ("delete b", "1\n"),
        ("ttl c", "inf\n"),
        ("keys", "a\nc\n"),
        ("locks", "No lock is held.\n"),
        ("schedules", "No schedule has been declared.\n"),
    ]:
        done = run(*command.split())
        assert (done.exit_code, done.output) == (0, output)
    assert members_file.read(directory).addresses == addresses
    with tenure.open(directory, **arguments) as store:
        assert dict(store.items()) == {b"a": b"1", b"c": b"3"}


def test_command_attaches_to_a_shared_store_without_restarting_its_member(directory, named):
    with tenure.open(directory, shared=True, config=tenure.Config(max_unit_bytes=100), **named) as store:
        term = store.engine.status().term
        done = processes.tenure("set", "a", "1", "--directory", str(directory))
        assert (done.returncode, done.stderr) == (0, "")
        assert (store["a"], store.holder_pid, store.engine.status().term) == (b"1", os.getpid(), term)


def test_service_settings_apply_even_if_a_command_opened_the_store_first(directory, named):
    tenure.open(directory, **named).close()
    command = [*processes.TENURE, "watch", "--count", "1", "--json", "--directory", str(directory)]
    with Process(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=processes.environment()
    ) as watcher:
        assert "watching" in watcher.stderr.readline()
        with tenure.open(directory, shared=True, redis="127.0.0.1:0", **named) as store:
            wait_until(lambda: store.engine.redis_address)
            store["a"] = b"1"
            assert json.loads(watcher.stdout.readline())["key"] == "a"
            assert watcher.wait(HANG_S) == 0
            assert store["a"] == b"1"


def stored_limit(store):
    with redis.Redis.from_url(f"redis://{store.engine.redis_address}") as client:
        client.exists("a")  # unlike INFO, a read waits until the member has applied its log
        return client.info("memory")["maxmemory"]


def change_settings(store, **settings):
    with redis.Redis.from_url(f"redis://{store.engine.redis_address}") as client:
        for name, value in settings.items():
            client.config_set(name.replace("_", "-"), value)


@pytest.mark.parametrize("command", ["get a", "keys", "set b 2", "backup"])
def test_command_on_a_stopped_store_keeps_what_config_set_has_stored(directory, run, tmp_path, command):
    arguments = {"redis": free_addresses([1])[1], "config": tenure.Config(max_memory_bytes=30_000_000)}
    with tenure.open(directory, **arguments) as store:
        store["a"] = b"1"
        change_settings(store, maxmemory=70_000_000)
    if command == "backup":
        assert CliRunner().invoke(app, ["backup", str(tmp_path / "backup"), "--url", str(directory)]).exit_code == 0
    else:
        assert run(*command.split()).exit_code == 0
    with tenure.open(directory, **arguments) as store:
        assert stored_limit(store) == 70_000_000


def test_reading_a_stopped_store_evicts_nothing(directory, run):
    """The command would apply the stored policy to all databases, since it does not know `evictable_databases`."""
    arguments = {"redis": free_addresses([1])[1], "config": tenure.Config(evictable_databases=(1,))}
    with tenure.open(directory, **arguments) as store:
        store.set_many({f"order/{number}": bytes(10_000) for number in range(100)})
        change_settings(store, maxmemory_policy="allkeys-lru", maxmemory=100_000)
        before = store.engine.state_machine.state_hash
    assert len(run("keys").output.split()) == 100
    with tenure.open(directory, **arguments) as store:
        assert len(list(store.keys())) == 100
        assert store.engine.state_machine.state_hash == before


def test_member_of_a_command_is_reopened_for_a_service_but_not_for_another_command(directory, run):
    with tenure.open(directory, redis=free_addresses([1])[1]) as store:
        store["a"] = bytes(200_000)
        change_settings(store, maxmemory=100_000)
    command = [*processes.TENURE, "watch", "--directory", str(directory)]
    with Process(command, stdout=subprocess.PIPE) as watcher:

        def is_watching():
            assert processes.tenure("set", "b", "1", "--directory", str(directory)).returncode == 0
            return select.select([watcher.stdout], [], [], 0.1)[0]

        wait_until(is_watching)
        with tenure.open(directory, shared=True) as service:

            def is_full():
                try:
                    service["c"] = bytes(100)
                except StoreFull:
                    return True
                return False

            wait_until(is_full)
        watcher.terminate()
        watcher.wait(HANG_S)


def test_mistyped_directory_does_not_create_a_store(directory, run):
    assert (run("set", "a", "1").exit_code, directory.exists()) == (2, False)
    directory.mkdir()
    done = run("set", "a", "1")
    assert (done.exit_code, list(directory.iterdir())) == (1, [])
    assert "holds no store" in done.output


def test_exactly_one_store_location_option_is_required(directory, run):
    directory.mkdir()
    for done in (run("keys", "--redis", "no address"), CliRunner().invoke(app, ["keys"], env={"TENURE_REDIS": None})):
        assert (done.exit_code, "one of --redis, --directory" in done.output) == (2, True)


def test_error_for_an_unshared_store_suggests_alternatives(directory, run):
    with tenure.open(directory) as store:
        done = run("set", "a", "1")
        assert (done.exit_code, "--redis" in done.output, "shared=True" in done.output) == (1, True, True)
        assert store.get("a") is None


def test_command_on_a_stopped_member_requires_a_majority(tmp_path, directory, run):
    group = {"cluster": "shop", "members": free_addresses([1, 2])}
    with tenure.open(tmp_path / "other", member_id=2, **group):
        with tenure.open(directory, member_id=1, **group) as store:
            store.set("a", b"1", timeout=HANG_S)
        assert run("set", "a", "2", "--timeout", "60").exit_code == 0
    for command in (["get", "a"], ["watch"]):
        done = run(*command, "--timeout", "0.1")
        assert (done.exit_code, "Start a majority" in done.output) == (1, True)


def test_command_on_a_single_member_store_needs_no_port_or_secret(directory, run, named):
    tenure.open(directory, **named).close()
    with socket.create_server(("127.0.0.1", int(named["members"][7].rpartition(":")[2]))):
        assert run("set", "a", "1").exit_code == 0
    roster = members_file.read(directory)
    public = dataclasses.replace(roster.entries[0], address="192.0.2.1:7101")  # never dialled
    members_file.write(directory, dataclasses.replace(roster, entries=(public,)))
    assert run("get", "a").output == "1\n"
    assert members_file.read(directory).addresses == {7: public.address}


def test_error_for_a_busy_peer_port_suggests_starting_the_service(directory, run):
    members = free_addresses([1, 2])
    tenure.open(directory, cluster="shop", members=members).close()
    with socket.create_server(("127.0.0.1", int(members[1].rpartition(":")[2]))):
        done = run("get", "a")
    assert (done.exit_code, "Start the service" in done.output) == (1, True)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_command_run_as_root_preserves_file_ownership(directory, run):
    tenure.open(directory).close()
    for path in (directory, *directory.rglob("*")):
        os.chown(path, 4321, 4321)
    assert run("set", "a", "1").exit_code == 0
    assert {path.stat().st_uid for path in directory.rglob("*")} == {4321}
