"""Tests for the advertised and listen addresses of the Redis endpoint."""

import pytest

from tenure.engine._network.redis_clients import redis_endpoints
from tenure.errors import InvalidArgument


@pytest.mark.parametrize(
    ("redis", "redis_listen", "reached", "listens"),
    [
        ("127.0.0.1:6379", None, ("127.0.0.1", 6379), ("127.0.0.1", 6379)),
        ("localhost:6379", None, ("localhost", 6379), ("127.0.0.1", 6379)),
        ("0.0.0.0:6379", None, ("one.example", 6379), ("0.0.0.0", 6379)),
        ("[::]:6379", None, ("one.example", 6379), ("::", 6379)),
        (None, "0.0.0.0:6379", ("one.example", 6379), ("0.0.0.0", 6379)),
        ("redis.example:16379", "0.0.0.0:6379", ("redis.example", 16379), ("0.0.0.0", 6379)),
    ],
)
def test_advertised_and_listen_addresses_are_derived_from_settings(redis, redis_listen, reached, listens):
    assert redis_endpoints(redis, redis_listen, "one.example") == (reached, listens)


def test_redis_endpoint_is_disabled_if_no_address_is_set():
    assert redis_endpoints(None, None, "one.example") is None


def test_wildcard_address_conflicts_with_explicit_listen_address():
    with pytest.raises(InvalidArgument, match="is a wildcard address"):
        redis_endpoints("0.0.0.0:6379", "0.0.0.0:6379", "one.example")
