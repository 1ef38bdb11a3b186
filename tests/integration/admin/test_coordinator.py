"""The admin endpoint, collector, backups and lease read counters of a `Coordinator`."""

import asyncio
import dataclasses
import os

import boto3
import pytest
from click.testing import CliRunner
from prometheus_client import CollectorRegistry
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE
from tests.unit.coordinator.single_process import DurationEngine

import tenure.admin
from tenure.adapters import dynamodb
from tenure.cli.app import app
from tenure.coordinator import Coordinator
from tenure.errors import DirectoryLocked
from tenure.prometheus import Collector

from .endpoints import ask

LONG_LEASE = dataclasses.replace(STABLE, election_timeout_s=3600.0)  # so that stalls cause no lease misses


class Journal:
    def __init__(self):
        self.text = b""

    def apply(self, batch):
        self.text += b"".join(bytes(entry.data) for entry in batch)
        return [None] * len(batch)

    def snapshot(self):
        return self.text

    def restore(self, data):
        self.text = bytes(data)


def lease_reads(endpoint, reader="python"):
    counts = ask(endpoint, "/status")[1]["lease_reads"][reader]
    return counts["hits"], counts["misses"]


def sampler(source):
    registry = CollectorRegistry()
    registry.register(Collector(source))
    return registry.get_sample_value


def test_custom_state_machine_supports_admin_endpoint_metrics_and_backups(tmp_path):
    with LocalCluster(1, machine=Journal) as cluster:
        coordinator = Coordinator(cluster.engines[1])
        coordinator.dispatch(b"one line")
        sample = sampler(coordinator)
        assert (sample("tenure_up"), sample("tenure_reachable"), sample("tenure_keys")) == (1, 1, None)
        with tenure.admin.serve(coordinator) as endpoint:
            assert ask(endpoint, "/health") == (200, {"healthy": True})
            assert ask(endpoint, "/page/group")[1]["members"][0]["report"]["state"] == "leader"
            assert "custom state machine" in ask(endpoint, "/page/keys", {})[1]["error"]["message"]
            done = CliRunner().invoke(app, ["backup", f"{tmp_path}/saved", "--admin", f"127.0.0.1:{endpoint.port}"])
            assert done.exit_code == 0, done.output
    assert sample("tenure_up") == 0
    assert CliRunner().invoke(app, ["restore", f"{tmp_path}/saved", f"{tmp_path}/new/1"]).exit_code == 0
    with LocalCluster(1, machine=Journal, directory=tmp_path / "new") as cluster:
        cluster.engines[1].linearizable_read()
        assert cluster.machines[1].text == b"one line"


def test_directory_locked_error_from_an_engine_does_not_suggest_sharing(tmp_path):
    with LocalCluster(1, directory=tmp_path), pytest.raises(DirectoryLocked) as caught:
        LocalCluster(1, directory=tmp_path)
    assert "shared" not in str(caught.value).replace(str(tmp_path), "")


@pytest.mark.parametrize(("id", "expected"), [(1, (7, 0)), (2, (0, 7))])
def test_each_python_read_counts_as_one_lease_hit_or_miss(id, expected):
    with LocalCluster(config=LONG_LEASE) as cluster, tenure.admin.serve(cluster.stores[id]) as endpoint:
        store = cluster.stores[id]
        store["key"] = b"1"
        before = lease_reads(endpoint)
        assert lease_reads(endpoint) == before, "the test reads of a report do not count"
        store.get("key")
        store.get_many(["key", "other"])
        store.ttl("key")
        store.json.get("key")
        list(store.items())
        store.coordinator.lease_read()
        asyncio.run(store.aio.get("key"))
        hits, misses = lease_reads(endpoint)
        assert (hits - before[0], misses - before[1]) == expected
        sample = sampler(store)
        assert sample("tenure_python_lease_misses_total") >= misses


def test_a_process_counts_its_reads_of_a_shared_store(tmp_path):
    with tenure.open(tmp_path, shared=True, config=STABLE) as store:
        sample = sampler(store)

        def reads():
            return sum(
                sample(f"tenure_shared_lease_{name}_total", {"pid": str(os.getpid())}) for name in ("hits", "misses")
            )

        before = reads()
        for _ in range(100):
            store.get("key")
        assert 100 <= reads() - before <= 104  # each scrape also counts as a read


@pytest.mark.parametrize(("id", "expected"), [(1, (3, 0)), (2, (0, 3))])
def test_each_consistent_dynamodb_read_counts_as_one_lease_hit_or_miss(id, expected):
    with (
        LocalCluster(config=LONG_LEASE) as cluster,
        tenure.admin.serve(cluster.stores[id]) as endpoint,
        dynamodb.serve(cluster.stores[id], "127.0.0.1:0") as server,
    ):
        client = boto3.client(
            "dynamodb",
            endpoint_url=server.url,
            region_name="us-east-1",
            aws_access_key_id="a",
            aws_secret_access_key="b",
        )
        for table, kind in (("texts", "S"), ("blobs", "B")):
            client.create_table(
                TableName=table,
                KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
                AttributeDefinitions=[{"AttributeName": "id", "AttributeType": kind}],
                BillingMode="PAY_PER_REQUEST",
            )
        before = lease_reads(endpoint, "dynamodb")
        client.get_item(TableName="texts", Key={"id": {"S": "a"}}, ConsistentRead=True)
        client.get_item(TableName="blobs", Key={"id": {"B": b"a"}}, ConsistentRead=True)  # falls back to Python
        client.scan(TableName="texts", ConsistentRead=True)
        client.get_item(TableName="texts", Key={"id": {"S": "a"}})
        hits, misses = lease_reads(endpoint, "dynamodb")
        assert (hits - before[0], misses - before[1]) == expected


@pytest.mark.parametrize("text", [b"", b"one line"])
def test_cli_refuses_to_open_a_custom_state_machine_directory(tmp_path, text):
    with LocalCluster(1, machine=Journal, directory=tmp_path) as cluster:
        if text:
            cluster.engines[1].propose(text)
    for command in (["backup", f"{tmp_path}/saved"], ["set", "key", "value"]):
        done = CliRunner().invoke(app, [*command, "--url", f"{tmp_path}/1"])
        assert done.exit_code == 1
        assert "a custom state machine" in done.output
    with LocalCluster(1, machine=Journal, directory=tmp_path) as cluster:
        assert Coordinator(cluster.engines[1]).read(lambda journal: journal.text) == text


def test_third_party_engine_supports_admin_endpoint_and_metrics():
    coordinator = Coordinator(DurationEngine())
    assert sampler(coordinator)("tenure_reachable") == 1
    with tenure.admin.serve(coordinator) as endpoint:
        assert ask(endpoint, "/health") == (200, {"healthy": True})
        assert ask(endpoint, "/status")[1]["lease_remaining_ns"] > 0
        assert ask(endpoint, "/v1/backup", {})[0] == 501
        assert ask(endpoint, "/v1/transfer-leader", {}) == (200, {"leader": 2})


def test_recover_prints_restart_hint_for_a_custom_state_machine(tmp_path):
    with LocalCluster(1, machine=Journal, directory=tmp_path) as cluster:
        cluster.engines[1].propose(b"one line")
    command = ["recover", f"{tmp_path}/1", "--address", "127.0.0.1:7101"]
    printed = CliRunner().invoke(app, command, input="recover member 1\n").output
    assert "NativeEngine(your_machine, " in printed
    assert "tenure serve" not in printed
