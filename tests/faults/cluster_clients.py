"""A Redis Cluster client for tests that inject faults into groups."""

import redis
from botocore.exceptions import BotoCoreError, ClientError
from redis.backoff import NoBackoff
from redis.retry import Retry
from tests.harness.waiting import wait_until

from tenure.errors import TenureError

CALL_S = 1.0
FAILURES = (redis.RedisError, redis.exceptions.RedisClusterException, TenureError, BotoCoreError, ClientError)


def cluster_client(shop):
    """Return a client with retries disabled, because a retried write could be applied twice."""
    nodes = [redis.cluster.ClusterNode("127.0.0.1", shop.port(id, "redis")) for id in shop.members]
    options = {"socket_timeout": CALL_S, "socket_connect_timeout": CALL_S, "retry": Retry(NoBackoff(), 0)}
    return wait_until(lambda: redis.RedisCluster(startup_nodes=nodes, **options), ignoring=FAILURES)
