"""Removing elements whose names or keys are long."""

import pytest

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.codec import ReplyError, decode

from .field_ttls import NOW_MS, Group


@pytest.mark.parametrize("size", [300, 70_000, 1_100_000])
@pytest.mark.parametrize(("add", "remove"), [("SADD k @", b"SREM"), ("HSET k @ v", b"HDEL"), ("ZADD k 1 @", b"ZREM")])
def test_long_elements_are_removed_on_the_leader_and_a_follower(add, remove, size):
    both, names = RedisDriver(), [b"%d" % number * size for number in range(10)]
    for name in names:
        both.call(*add.encode().replace(b"@", name).split())
    assert decode(both.call(remove, b"k", *names)) == 10
    assert decode(both.call(b"EXISTS", b"k")) == 0


def test_long_fields_expire():
    group = Group()
    group("HSET h stays 1")
    for number in range(50):
        group("HSETEX h PX 5 FIELDS 1", b"%02000d" % number, b"v")
    group.host.collect(NOW_MS + 5)
    assert group("HKEYS h", after_ms=5) == [b"stays"]


def test_removal_exceeding_max_unit_bytes_is_rolled_back():
    group, key = Group(), b"k" * 100_000
    group.host.set_limit(1 << 20)
    group("RPUSH", key, *[b"v"] * 100)
    with pytest.raises(ReplyError, match="max_unit_bytes"):
        group("LTRIM", key, b"0", b"0")
    assert group("LLEN", key) == 100
