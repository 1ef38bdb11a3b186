"""Tests for SCAN guarantees under concurrent changes, and for glob patterns."""

import random
lazy from collections.abc import Callable

import pytest

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.encodings.scan_cursors import forget_cursors

lazy from .comparison import Comparison

PATTERNS = [
    b"*",
    b"k*",
    b"k1*",
    b"*1",
    b"k?",
    b"k[1-3]*",
    b"k[^1-3]*",
    b"k[31]?",
    b"\\k1*",
    b"k\\*",
    b"*a*b*",
    b"k[3-1]*",
]
PATTERNS += [b"k[", b"k[1", b"k[\\1]*", b"k[]1]*", b"[^", b"a-b*", b"a[a-]b*", b"", b"*9*9", b"\\"]


def scan(call: Callable[..., bytes], *words: bytes, between: Callable[[], None] = lambda: None) -> list[bytes]:
    """Run a full scan and return all results."""
    found, cursor = [], b"0"
    for _ in range(100_000):
        parts = call(*words, cursor, b"COUNT", b"7").split(b"\r\n")
        cursor = parts[2]
        found += parts[5::2]
        if cursor == b"0":
            return found
        between()
    raise AssertionError("the scan does not end")


@pytest.fixture
def redis() -> RedisDriver:
    return RedisDriver()


def fill(redis: RedisDriver, kind: str, names: list[bytes]) -> tuple[bytes, ...]:
    """Fill a collection of this kind. Returns the command that scans it."""
    for name in names:
        add(redis, kind, name)
    return {"keys": (b"SCAN",), "set": (b"SSCAN", b"c"), "hash": (b"HSCAN", b"c"), "scores": (b"ZSCAN", b"c")}[kind]


def add(redis: RedisDriver, kind: str, name: bytes) -> None:
    score = b"%d" % random.randrange(10**6)
    redis.call(
        *{
            "keys": (b"SET", name, b"v"),
            "set": (b"SADD", b"c", name),
            "hash": (b"HSET", b"c", name, b"v"),
            "scores": (b"ZADD", b"c", score, name),
        }[kind]
    )


def remove(redis: RedisDriver, kind: str, name: bytes) -> None:
    word = {"keys": (b"DEL",), "set": (b"SREM", b"c"), "hash": (b"HDEL", b"c"), "scores": (b"ZREM", b"c")}[kind]
    redis.call(*word, name)


@pytest.mark.parametrize("kind", ["keys", "set", "hash", "scores"])
@pytest.mark.parametrize("elsewhere", [False, True], ids=["here", "another-member-each-time"])
def test_scan_returns_every_element_present_throughout(redis: RedisDriver, kind: str, elsewhere: bool):
    rng = random.Random(3)
    names = [b"name:%04d" % i for i in range(1200)]
    lasting = set(rng.sample(names, 500))
    words = fill(redis, kind, names)

    def change() -> None:
        for name in rng.sample(names, 15):
            if name not in lasting:
                rng.choice([add, remove])(redis, kind, name)
            elif kind == "scores":
                add(redis, kind, name)  # change its score
        if elsewhere:
            forget_cursors()

    assert lasting <= set(scan(redis.call, *words, between=change))


@pytest.mark.parametrize("kind", ["keys", "set", "hash", "scores"])
def test_scan_resumed_on_another_member_misses_nothing(redis: RedisDriver, kind: str):
    names = [b"name:%04d" % i for i in range(300)]
    words = fill(redis, kind, names)
    steps = iter(range(1000))

    def change() -> None:
        if next(steps) == 9:
            for name in [*names[:20], *names[65:80]]:  # some already returned, some around the cursor
                remove(redis, kind, name)
            forget_cursors()

    assert {*names[20:65], *names[80:]} <= set(scan(redis.call, *words, between=change))


@pytest.mark.parametrize("kind", ["keys", "set"])
def test_scan_of_unchanged_data_returns_no_duplicates(redis: RedisDriver, kind: str):
    names = [b"x" * (i % 700) + b"%d" % i for i in range(900)]
    words = fill(redis, kind, names)
    assert sorted(scan(redis.call, *words)) == sorted(names)
    assert sorted(scan(redis.call, *words, between=forget_cursors)) == sorted(names)


def test_match_pattern_can_be_added_mid_scan(redis: RedisDriver):
    fill(redis, "keys", [b"a%02d" % i for i in range(20)] + [b"m%02d" % i for i in range(20)])
    cursor = redis.call(b"SCAN", b"0").split(b"\r\n")[2]
    reply = redis.call(b"SCAN", cursor, b"MATCH", b"m*", b"COUNT", b"100")
    assert reply.split(b"\r\n")[5::2] == [b"m%02d" % i for i in range(20)]


def test_scan_dbsize_and_randomkey_skip_expired_keys(redis: RedisDriver):
    for i in range(100):
        redis.call(b"SET", b"k%d" % i, b"v", b"PX", b"%d" % (50 if i % 2 else 5000), now_ms=1000)
    alive = {b"k%d" % i for i in range(0, 100, 2)}
    assert set(scan(lambda *words: redis.call(*words, now_ms=2000), b"SCAN")) == alive
    assert redis.call(b"DBSIZE") == b":50\r\n"
    assert {redis.call(b"RANDOMKEY", now_ms=2000).split(b"\r\n")[1] for _ in range(500)} <= alive
    assert redis.call(b"RANDOMKEY", now_ms=9000) == b"$-1\r\n"


def test_glob_patterns_match_as_in_redis(both: Comparison):
    names = [b"k%d" % i for i in range(120)] + [
        b"a-b",
        b"aab",
        b"a]b",
        b"k*",
        b"k[",
        b"xaybz",
        b"\\k1",
        b"K1",
        b"k]1",
        b"\xff1",
    ]
    for name in names:
        both.call(b"SET", name, b"v")
        both.call(b"HSET", b"hash", name, b"v")
        both.call(b"ZADD", b"few", b"1.5", name[:2])
    for pattern in PATTERNS:
        both.call(b"KEYS", pattern, sorted_reply=True)
        theirs = scan(lambda *words, p=pattern: both.theirs.call(*words, b"MATCH", p), b"HSCAN", b"hash")
        assert sorted(scan(lambda *words, p=pattern: both.ours.call(*words, b"MATCH", p), b"HSCAN", b"hash")) == sorted(
            theirs
        )
        both.call(b"ZSCAN", b"few", b"0", b"MATCH", pattern)


def test_scan_argument_errors_match_redis(both: Comparison):
    both.call(b"SADD", b"s", b"1")
    both.call(b"SET", b"k", b"1")
    for options in (
        [],
        [b"COUNT", b"0"],
        [b"COUNT"],
        [b"COUNT", b"x"],
        [b"TYPE", b"set"],
        [b"type", b"nosuch"],
        [b"x", b"y"],
    ):
        both.call(b"SCAN", b"0", *options, sorted_reply=not options)
        both.call(b"SSCAN", b"s", b"0", *options)
        both.call(b"SSCAN", b"none", b"0", *options)
        both.call(b"HSCAN", b"s", b"0", *options)
    for cursor in (b"x", b"1x", b"99999999999999999999999", b"-x"):
        both.call(b"SCAN", cursor)
        both.call(b"HSCAN", b"s", cursor)
    assert both.ours.call(b"SSCAN", b"s", b"18446744073709551615") == b"*2\r\n$1\r\n0\r\n*1\r\n$1\r\n1\r\n"
    assert both.ours.call(b"SCAN", b"18446744073709551615", b"MATCH", b"s") == b"*2\r\n$1\r\n0\r\n*1\r\n$1\r\ns\r\n"
