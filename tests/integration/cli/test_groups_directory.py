"""Commands on a stopped member's directory that has several groups or was just restored."""

import dataclasses
import json

import pytest
from click.testing import CliRunner
from tests.harness.local_cluster import LocalCluster
from tests.harness.ports import free_addresses
from tests.harness.timing import SHORT_PROMISES
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import keepers

import tenure
from tenure.cli.app import app
from tenure.coordinator import KeyValueMachine, ShardedCoordinator
from tenure.engine import NativeEngine
from tenure.engine._directory import members_file, recovery

KEYS = {b"key %d" % number: b"%d" % number for number in range(30)}


def run(*arguments, exit_code=0, **options):
    done = CliRunner().invoke(app, list(map(str, arguments)), **options)
    assert done.exit_code == exit_code, done.output
    return done.output


def fill(cluster):
    store = ShardedCoordinator.over(cluster.engines[1]).kv
    for key, value in KEYS.items():
        store[key] = value


def test_directory_backup_includes_all_groups(tmp_path):
    with LocalCluster(1, groups=3, directory=tmp_path / "old", config=SHORT_PROMISES) as cluster:
        fill(cluster)
        refusal = run("backup", tmp_path / "saved", "--url", tmp_path / "old/1", exit_code=1)
        assert "use --admin" in refusal
        assert "shared=True" not in refusal
    longest = ("--timeout", 60)  # the maximum for `backup`
    assert "with 3 groups" in run("backup", tmp_path / "saved", "--url", tmp_path / "old/1", *longest)
    run("restore", tmp_path / "saved", tmp_path / "new/1")
    run("backup", tmp_path / "again", "--url", tmp_path / "new/1", *longest)
    with LocalCluster(1, groups=3, directory=tmp_path / "new") as cluster:
        assert dict(ShardedCoordinator.over(cluster.engines[1]).kv.items()) == KEYS


def test_key_commands_cover_every_group(tmp_path):
    with LocalCluster(1, groups=3, directory=tmp_path, config=SHORT_PROMISES) as cluster:
        fill(cluster)
        sharded = ShardedCoordinator.over(cluster.engines[1])
        key = next(key for key in KEYS if sharded.group_of(key) is sharded.groups[2])
        sharded.groups[0].kv[key] = b"a Redis client's copy"
    where = ("--url", tmp_path / "1", "--timeout", HANG_S)
    assert run("keys", *where).encode().splitlines() == sorted(KEYS)
    run("set", key.decode(), "new", *where)
    assert run("get", key.decode(), *where) == "new\n"
    assert run("delete", *map(bytes.decode, KEYS), *where) == "30\n"
    assert run("locks", *where) == "No lock is held.\n"
    assert run("schedules", *where) == "No schedule has been declared.\n"


@pytest.mark.parametrize("members", ["4", "4,5"])
def test_commands_read_a_restored_directory_only_for_a_single_member_cluster(tmp_path, members):
    with tenure.open(tmp_path / "old") as store:
        store["key"] = b"value"
    run("backup", tmp_path / "saved", "--url", tmp_path / "old")
    run("restore", tmp_path / "saved", tmp_path / "new", "--id", 4, "--members", members)
    if members == "4":
        assert run("get", "key", "--url", tmp_path / "new", "--timeout", HANG_S) == "value\n"
        with tenure.open(tmp_path / "new", cluster="tenure", member_id=4, members=free_addresses([4])) as store:
            assert store["key"] == b"value"
    else:
        assert "Start the service" in run("get", "key", "--url", tmp_path / "new", exit_code=1)
    wait_until(lambda: not keepers(tmp_path))


def test_recover_describes_and_keeps_every_group(tmp_path):
    with LocalCluster(groups=3, directory=tmp_path, config=SHORT_PROMISES) as cluster:
        fill(cluster)
        ends = [group.status().last_index for group in cluster.engines[1].groups]
        cluster.stop_all(graceful=False)
    directory, members = tmp_path / "1", free_addresses([1])
    printed = run("recover", directory, "--address", members[1], input="recover member 1\n")
    assert all(f"group {number} ends at index {end} " in printed for number, end in enumerate(ends))
    assert "groups=3)" in printed
    assert "tenure serve" not in printed
    names = {"NativeEngine": NativeEngine, "KeyValueMachine": KeyValueMachine}
    with eval(printed.splitlines()[-1].strip(), names) as engine:
        assert dict(ShardedCoordinator.over(engine).kv.items(timeout=HANG_S)) == KEYS


def test_recover_keeps_the_group_count_when_the_last_group_has_no_entries(tmp_path):
    LocalCluster(1, groups=2, directory=tmp_path).close()
    directory = tmp_path / "1"
    members_file.write(directory, dataclasses.replace(members_file.read(directory), groups=3))
    assert recovery.survey(directory, 1).groups[2] == (0, 0, 0)
    confirmed = "--yes-i-understand-that-writes-may-be-lost"
    assert json.loads(run("recover", directory, "--address", "127.0.0.1:7101", confirmed, "--json"))["groups"] == 3
    assert members_file.read(directory).groups == 3
