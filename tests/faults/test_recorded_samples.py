"""This build reads everything that programs stored with earlier releases.

`recorded_samples/RELEASE.tar.gz` has directories written by that release, and CONTENTS.json, which describes them:
strings with TTLs, every Redis type, stream groups, scripts, functions, users, a DynamoDB table with indexes, several
groups on one host, and a Python state machine's log. Never replace a sample.
Later samples have other contents: see `test_recorded_services.py`, `test_recorded_caches.py`,
`test_recorded_permits.py`, `test_recorded_classes.py`, `test_recorded_deployments.py`, `test_recorded_checks.py`,
`test_recorded_jumps.py`, `test_recorded_commits.py` and `test_recorded_prefixes.py`.
"""

import os
import subprocess
import sys
import textwrap
import time
from pathlib import Path
from typing import Any
lazy from collections.abc import Iterable, Iterator

import boto3
import pytest
import redis
from tests.faults.samples import SAMPLES, Sample, client, told
from tests.harness.waiting import HANG_S
from tests.harness.wall_clocks import WallClock

from tenure import Store
from tenure.adapters import dynamodb
from tenure.coordinator import Coordinator, KeyValueMachine, ShardedCoordinator


class Jobs:
    """The samples' state machine: a queue where `+job` pushes and `-` pops."""

    def __init__(self) -> None:
        self.jobs: list[bytes] = []

    def apply(self, batch: Iterable[Any]) -> list[bytes | None]:
        return [self.one(command.data) for command in batch]

    def one(self, data: bytes) -> bytes | None:
        if data[:1] == b"+":
            self.jobs.append(data[1:])
            return b"%d" % len(self.jobs)
        return self.jobs.pop(0) if self.jobs else None

    def snapshot(self) -> list[bytes]:
        return [b"\n".join(self.jobs)]

    def restore(self, pieces: Iterable[bytes]) -> None:
        self.jobs = [job for job in b"".join(pieces).split(b"\n") if job]


@pytest.fixture
def first(tmp_path: Path) -> Sample:
    return Sample("e6ca14c", tmp_path)


@pytest.fixture
def later(tmp_path: Path) -> Sample:
    return Sample("5222c42", tmp_path)


def ends(found: redis.Redis, keys: Iterable[bytes]) -> Iterator[tuple[str, int]]:
    for key in keys:
        yield told(key), found.execute_command("PEXPIRETIME", key)


@pytest.mark.parametrize("name", ["keyvalue-log-only", "keyvalue-with-snapshot"])
def test_reads_strings_written_by_the_first_release(first: Sample, name: str) -> None:
    meant = first.contents[name]
    engine = first.open(name, KeyValueMachine(), redis="127.0.0.1:0")
    with Store(engine) as store, client(engine) as clients:
        assert {told(key): told(value) for key, value in store.items()} == meant["keys"]
        assert {key: max(end, 0) for key, end in ends(clients, dict(store.items()))} == meant["ends"]


@pytest.mark.parametrize("sample", ["first", "later"])
def test_replays_recorded_python_state_machine_log(request: pytest.FixtureRequest, sample: str) -> None:
    found: Sample = request.getfixturevalue(sample)
    machine = Jobs()
    with Coordinator(found.open("python-machine", machine)) as coordinator:
        coordinator.linearizable_read(timeout=HANG_S)
        assert told(machine.jobs) == found.contents["python-machine"]["jobs"]


def test_reads_recorded_strings_and_ttls(later: Sample) -> None:
    meant = later.contents["strings"]
    engine = later.open("strings", KeyValueMachine(), redis="127.0.0.1:0")
    with Store(engine) as store, client(engine) as clients:
        assert told(list(store.items())) == meant["keys"]
        assert dict(ends(clients, dict(store.items()))) == meant["ends"]


def test_reads_every_recorded_redis_type(later: Sample) -> None:
    """Includes stream groups, scripts, functions and users. CONTENTS.json maps commands to replies."""
    meant = later.contents["redis-types"]
    engine = later.open("redis-types", KeyValueMachine(), redis="127.0.0.1:0")
    with Store(engine), client(engine) as clients:
        del meant["state_hash"]
        in_another = meant.pop("GET in database 5")
        assert {line: told(clients.execute_command(*line.split("|"))) for line in meant} == meant
        clients.select(5)
        assert told(clients.get("in database 5")) == in_another


@pytest.mark.parametrize("name", ["strings", "redis-types"])
def test_state_hash_matches_recorded_value(later: Sample, name: str, tmp_path: Path) -> None:
    """The clock is set to the sample's date. Otherwise internal records would expire and change the hash."""
    clock = WallClock(tmp_path, 1)
    clock.set(max(file.stat().st_mtime for file in (later.folder / name).iterdir()) - time.time())
    program = f"""
        import pathlib, tests.faults.test_recorded_samples as samples
        sample = samples.Sample("5222c42", pathlib.Path({str(tmp_path / "again")!r}))
        with samples.Store(sample.open({name!r}, samples.KeyValueMachine())) as store:
            store.get("any")  # unlike `len` and `state_hash`, it waits until the log is applied
            print(store.state_hash)
    """
    printed = subprocess.check_output(
        [sys.executable, "-c", textwrap.dedent(program)], cwd=SAMPLES.parents[2], env=os.environ | clock.environment()
    )
    assert int(printed) == later.contents[name]["state_hash"]


def test_reads_recorded_dynamodb_table_and_indexes(later: Sample) -> None:
    meant = later.contents["dynamodb"]
    with Store(later.open("dynamodb", KeyValueMachine())) as store, dynamodb.serve(store, "127.0.0.1:0") as server:
        tables = boto3.client(
            "dynamodb",
            endpoint_url=server.url,
            region_name="us-east-1",
            aws_access_key_id="any",
            aws_secret_access_key="any",
        )
        scanned = tables.scan(TableName="orders", ConsistentRead=True)["Items"]
        assert [{**item, "raw": {"B": "AP8="}} for item in scanned] == meant["Scan"]
        assert {item["raw"]["B"] for item in scanned} == {b"\x00\xff"}
        for index, name, value in (("by-state", "state", "paid"), ("by-total", "customer", "ann")):
            found = tables.query(
                TableName="orders",
                IndexName=index,
                KeyConditionExpression="#k = :v",
                ExpressionAttributeNames={"#k": name},
                ExpressionAttributeValues={":v": {"S": value}},
            )
            assert [item["order"]["S"] for item in found["Items"]] == meant[f"{index} {value}"]
        about = tables.describe_table(TableName="orders")["Table"]
        assert about["KeySchema"] == meant["table"]["KeySchema"]
        assert about["TableArn"] == meant["table"]["TableArn"]
        assert about["StreamSpecification"] == meant["table"]["StreamSpecification"]
        ttl = tables.describe_time_to_live(TableName="orders")["TimeToLiveDescription"]
        assert ttl == meant["time to live"]
        assert tables.list_tags_of_resource(ResourceArn=about["TableArn"])["Tags"] == meant["tags"]


def test_reads_recorded_host_with_four_groups(later: Sample) -> None:
    meant = later.contents["four-groups"]
    with later.open("four-groups", KeyValueMachine(), groups=4) as engine:
        assert told(sorted(ShardedCoordinator.over(engine).kv.items())) == meant["keys"]
        sizes = [len(Coordinator(group, close_engine=False).kv) for group in engine.groups]
        assert sizes == meant["of each group"]
