"""Smoke tests with three real members: failover, and one client per protocol. `make test-system` goes deeper."""

import boto3
import pytest
import redis
from tests.harness.dynamo import CREDENTIALS, THINGS
from tests.harness.local_cluster import LocalCluster
from tests.harness.product_timeouts import long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.timing import FAILOVER
from tests.harness.waiting import HANG_S

import tenure
import tenure.admin
from tenure.adapters import dynamodb


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3, redis=True) as running:
        yield running
        running.converge()


def test_write_is_visible_on_all_members_and_only_the_leader_has_a_lease(cluster):
    cluster.followers[0]["greeting"] = b"hello"
    assert [store["greeting"] for store in cluster.stores.values()] == [b"hello"] * 3
    assert cluster.leading_engine().try_lease_read() is not None
    assert [engine.try_lease_read() for engine in cluster.following_engines()] == [None, None]


def test_writes_survive_failover_and_reach_the_restarted_leader():
    with LocalCluster(3, config=FAILOVER) as cluster:
        cluster.stores[1]["before"] = b"1"
        former = cluster.leader_id()
        cluster.kill(former)
        survivor = cluster.stores[cluster.leader_id()]
        survivor["after"] = b"2"
        assert survivor["before"] == b"1"
        cluster.start(former)
        assert [cluster.stores[former][key] for key in ("before", "after")] == [b"1", b"2"]
        cluster.converge()


def test_lock_held_by_a_remote_client_blocks_members(cluster):
    addresses = ",".join(engine.redis_address for engine in cluster.engines.values())
    with tenure.connect(addresses, timeout=HANG_S) as client, client.lock("nightly", ttl=3600):
        assert client.increment("visits") == 1
        assert cluster.leader["visits"] == b"1"
        with pytest.raises(tenure.errors.LockHeld), cluster.leader.lock("nightly", timeout=0):
            pass


def test_a_redis_client_writes_and_reads_through_a_follower(cluster):
    with redis.Redis.from_url(f"redis://{cluster.following_engines()[0].redis_address}") as client:
        assert client.pipeline().set("colour", "blue").rpush("queue", "a", "b").execute() == [True, 2]
        assert client.lrange("queue", 0, -1) == [b"a", b"b"]
    assert cluster.leader["colour"] == b"blue"


def test_dynamodb_write_is_visible_on_another_member(cluster):
    with (
        dynamodb.serve(cluster.stores[1], "127.0.0.1:0") as one,
        dynamodb.serve(cluster.stores[2], "127.0.0.1:0") as two,
    ):
        writer, reader = (boto3.client("dynamodb", endpoint_url=server.url, **CREDENTIALS) for server in (one, two))
        writer.create_table(**THINGS)
        key = {"p": {"S": "a"}, "s": {"N": "1"}}
        writer.put_item(TableName=THINGS["TableName"], Item=key | {"count": {"N": "7"}})
        found = reader.get_item(TableName=THINGS["TableName"], Key=key, ConsistentRead=True)
        assert found["Item"]["count"] == {"N": "7"}
        writer.close()
        reader.close()


def test_the_admin_endpoint_reports_the_leader(cluster):
    with tenure.admin.serve(cluster.followers[0]) as endpoint:
        assert tenure.admin.ask_status(f"127.0.0.1:{endpoint.port}", timeout=HANG_S)["leader"] == cluster.leader_id()
