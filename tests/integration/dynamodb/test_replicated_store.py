"""The DynamoDB unit tests again, over the replicated store instead of the in-memory space."""

from contextlib import closing
from dataclasses import replace

import pytest
from tests.harness.dynamo import Database
from tests.harness.local_cluster import LocalCluster
from tests.harness.timing import STABLE, without_sync
from tests.harness.waiting import wait_until
from tests.integration.cli.processes import NO_ANSWER
from tests.unit.dynamodb.test_batches import *  # noqa: F403
from tests.unit.dynamodb.test_indexes import *  # noqa: F403
from tests.unit.dynamodb.test_queries import *  # noqa: F403
from tests.unit.dynamodb.test_streams import *  # noqa: F403
from tests.unit.dynamodb.test_tables import *  # noqa: F403
from tests.unit.dynamodb.test_updates import *  # noqa: F403

import tenure
from tenure.adapters.dynamodb import deduplication
from tenure.adapters.space import StoreSpace


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    with tenure.open(tmp_path_factory.mktemp("store"), config=without_sync(STABLE)) as opened:
        yield opened


@pytest.fixture
def db(store):
    database = Database(StoreSpace(store.coordinator))
    yield database
    database.run(database.space.write(clear))
    database.close()


@pytest.fixture
def table(db):
    db.table()
    return db


def test_idempotency_token_expires_automatically(table, monkeypatch):
    monkeypatch.setattr(deduplication, "TOKENS", deduplication.TOKENS._replace(period_s=1))  # instead of ten minutes
    put = {"Put": {"TableName": "things", "Item": {"p": {"S": "a"}}}}
    table("TransactWriteItems", TransactItems=[put], ClientRequestToken="mine")
    wait_until(
        lambda: not any(key.startswith(deduplication.TOKENS.start) for key in table.kept_keys()),
        "a token that ends",
        ignoring=NO_ANSWER,
    )
    assert table.get(p="a")


def test_follower_with_a_grant_serves_consistent_reads_locally():
    with LocalCluster(config=replace(STABLE, reads="everywhere")) as cluster:
        id = cluster.follower_ids()[0]
        leader, follower = (Database(StoreSpace(store.coordinator)) for store in (cluster.leader, cluster.stores[id]))
        with closing(leader), closing(follower):
            leader.table()
            leader.put(p="a")

            def asks_nobody():
                before = cluster.engines[id].status().counters["reads"]
                for _ in range(20):
                    found = follower("GetItem", TableName="things", Key={"p": {"S": "a"}}, ConsistentRead=True)
                    assert found["Item"] == {"p": {"S": "a"}}
                    assert follower("Scan", TableName="things", ConsistentRead=True)["Count"] == 1
                return cluster.engines[id].status().counters["reads"] == before

            wait_until(asks_nobody, "forty reads from memory", ignoring=NO_ANSWER)


def clear(writer):
    for key, _ in list(writer.items(b"\x01")):  # lower keys are internal
        writer.delete(key)
