"""Writes can use the memory of expired keys, even if many are still awaiting removal."""

import pytest

from tenure._redis.codec import ReplyError, encode
from tenure._store import transaction
from tenure._store.usage import evicted_keys_of

from .cache import FIT, LIMIT, PAGE, Cache

SMALL = 14_000  # enough small keys to fill most of the limit
TTL_MS = 3_600_000


def with_expired(kind, policy="noeviction", limit=LIMIT, count=SMALL):
    cache = Cache(policy, limit=limit)
    for first in range(0, count, 1000):
        names = [b"old%d" % n for n in range(first, first + 1000)]
        if kind == "fields":
            cache.call("HSET", "hash", "stays", "")
            pairs = [word for name in names[:600] for word in (name, b"v")]
            assert cache.call("HSETEX", "hash", "PX", TTL_MS, "FIELDS", 600, *pairs) == 1
        else:
            request = transaction.encode(kind, 0, {}, [], dict.fromkeys(names, (b"v", TTL_MS)))
            assert transaction.decode(cache.host.propose(request, cache.now_ms))[0] == transaction.DONE
    assert cache.used > limit / 2
    cache.now_ms += TTL_MS
    return cache


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru", "volatile-random"])
@pytest.mark.parametrize("kind", [0, 3, "fields"], ids=["same database", "another database", "fields"])
def test_expired_memory_is_reused_before_rejecting_or_evicting(kind, policy):
    cache, pages = with_expired(kind, policy), FIT * 9 // 10
    assert cache.fill("page", pages, "EX", 3600) == 0
    assert (cache.left("page"), evicted_keys_of(cache.machine)) == (pages, 0)


def test_memory_limit_applies_again_after_expired_keys_are_removed():
    cache = with_expired(0)
    assert cache.fill("page", 2 * FIT) > FIT * 9 // 10
    assert cache.left("old") == 0


def test_write_burst_is_limited_to_the_memory_of_expired_keys():
    cache = with_expired(0, limit=4 * LIMIT, count=4 * SMALL)
    replies = [cache.call("SETRANGE", f"large{n}", LIMIT // 2, "v") for n in range(20)]
    accepted = [not isinstance(reply, ReplyError) for reply in replies]
    assert all(accepted[:7])
    assert sum(accepted) <= 10  # the limit is eight values


def with_expired_fields(hashes, fields, value=b"v", staying=b""):
    cache = Cache(limit=4 * LIMIT)
    for number in range(hashes):
        cache.call("HSET", f"hash{number}", "stays", staying)
        for first in range(0, fields, 500):
            names = range(first, min(fields, first + 500))
            pairs = [word for name in names for word in (b"old%d" % name, value)]
            assert cache.call("HSETEX", f"hash{number}", "PX", TTL_MS, "FIELDS", len(names), *pairs) == 1
    assert cache.used > 3 * LIMIT
    cache.now_ms += TTL_MS
    return cache


def accepted_large_writes(cache):
    replies = [cache.call("SETRANGE", f"large{n}", LIMIT // 2, "v") for n in range(20)]
    return [not isinstance(reply, ReplyError) for reply in replies]


@pytest.mark.parametrize(
    ("hashes", "fields", "value"), [(1, 36_000, b"v"), (36, 1000, b"v"), (6000, 20, b"v"), (4, 900, b"v" * 900)]
)
def test_write_burst_is_limited_to_the_memory_of_expired_fields(hashes, fields, value):
    accepted = accepted_large_writes(with_expired_fields(hashes, fields, value))
    assert all(accepted[:7])
    assert sum(accepted) <= 10  # the limit is eight values


def test_large_live_fields_are_not_counted_as_expired_memory():
    accepted = accepted_large_writes(with_expired_fields(16, 1000, staying=b"v" * (2 * LIMIT // 16)))
    assert all(accepted[:3])
    assert sum(accepted) <= 5  # there is space for four values


def test_occasional_expiries_do_not_disable_the_memory_limit():
    cache = Cache()
    for n in range(200):
        cache.call("SET", f"brief{n}", "", "PX", TTL_MS + 10 * n)
    cache.fill("page", 2 * FIT)
    cache.now_ms += TTL_MS - 20 * FIT
    assert cache.fill("more", 200) > 180


def test_large_expired_value_frees_memory_for_the_next_write():
    cache = Cache()
    cache.call("SET", "large", b"v" * 2 * LIMIT, "PX", 5)
    assert isinstance(cache.call("SET", "key", PAGE), ReplyError)
    assert cache.fill("page", 1) == 0


def test_transaction_reaching_the_limit_midway_can_use_expired_memory():
    cache = with_expired(0)
    request = transaction.encode(0, 0, {}, [], {b"page%d" % n: (PAGE, 0) for n in range(FIT // 2)})
    assert transaction.decode(cache.host.propose(request, cache.now_ms))[0] == transaction.DONE


def test_one_request_removes_a_bounded_number_of_expired_keys():
    cache = with_expired(0, limit=8 * LIMIT, count=8 * SMALL)
    cache.start_with("noeviction", limit=LIMIT)
    assert cache.host.propose(encode([b"SET", b"key", b"v"]), cache.now_ms) == b"+OK\r\n"
    cache.now_ms -= TTL_MS
    assert 8 * SMALL - 2000 <= cache.machine.count() < 8 * SMALL
