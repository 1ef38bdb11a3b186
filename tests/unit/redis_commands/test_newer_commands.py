"""Tests for commands and options added after Redis 7.0, compared with Redis 8."""

import os
import random
import re
import subprocess
lazy from collections.abc import Iterator

import pytest

from tenure._dev.redis_driver import RedisDriver
from tenure._redis.codec import decode

from .command_table import declared, parsed, rows
from .comparison import Comparison, RealServer

KEYS = [b"a", b"b", b"c"]
FAR_S = 4_000_000_000
SAME_ERRORS_SINCE = (8, 4)  # earlier versions require a fixed option order


def version_of(program: str) -> tuple[int, ...]:
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    found = re.match(r"Redis server v=(\d+)\.(\d+)", said)
    return tuple(map(int, found.groups())) if found else ()


@pytest.fixture(scope="module")
def redis_8(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealServer]:
    named = filter(None, os.environ.get("TENURE_REDIS_SERVERS", "").split(":"))
    program = next((one for one in named if version_of(one) >= SAME_ERRORS_SINCE), None)
    if program is None:
        pytest.skip("needs Redis 8.4 or later in TENURE_REDIS_SERVERS")
    with RealServer(tmp_path_factory.mktemp("redis"), program) as server:
        yield server


def field_request(rng: random.Random, names: int) -> list[bytes]:
    """Return a random hash command. Expiry times are far from now, so replies ignore the clock."""
    key, other = rng.choice(KEYS), rng.choice(KEYS)
    chosen = [b"f%d" % rng.randrange(names) for _ in range(rng.choice([1, 2, 3, names // 3]))]
    paired = [word for name in chosen for word in (name, b"%d" % rng.randrange(9))]
    fields, pairs = ([b"FIELDS", b"%d" % len(chosen), *words] for words in (chosen, paired))
    seconds = b"%d" % rng.choice([1, FAR_S, FAR_S + 1, FAR_S + 2, FAR_S + 3])
    ms = b"%d" % rng.choice([0, FAR_S * 1000, FAR_S * 1000 + 1, FAR_S * 1000 + 2500, 2**46 - 1, 2**46])
    condition = rng.choice([[], [], [b"NX"], [b"xx"], [b"GT"], [b"LT"]])
    date = rng.choice([[], [b"EXAT", seconds], [b"PXAT", ms], [b"EX", b"0"], [b"KEEPTTL"], [b"PERSIST"]])
    request = rng.choice(
        [
            [b"HSET", key, *paired],
            [b"HSETEX", key, *rng.choice([[], [], [b"FNX"], [b"FXX"]]), *date, *pairs],
            [b"HSETEX", key, *pairs, *date],
            [b"HEXPIREAT", key, seconds, *condition, *fields],
            [b"HPEXPIREAT", key, ms, *fields, *condition],
            [rng.choice([b"HEXPIRE", b"HPEXPIRE"]), key, rng.choice([b"0", b"-1", b"%d" % 2**46]), *condition, *fields],
            [b"HEXPIRETIME", key, *fields],
            [b"HPEXPIRETIME", key, *fields],
            [b"HPERSIST", key, *fields],
            [b"HGETEX", key, *date, *fields],
            [b"HGETDEL", key, *fields],
            [b"HINCRBY", key, chosen[0], b"1"],
            [b"HINCRBYFLOAT", key, chosen[0], b"2"],
            [b"HMGET", key, *chosen],
            [b"HLEN", key],
            rng.choice([[b"RENAME", key, other], [b"COPY", key, other, b"REPLACE"], [b"DEL", key], [b"TYPE", key]]),
            [b"SET", key, b"text"] if rng.random() < 0.1 else [b"HDEL", key, chosen[0]],
        ]
    )
    if b"FIELDS" in request and rng.random() < 0.25:
        at = rng.randrange(2, len(request) + 1)
        request[at : at + rng.randrange(2)] = rng.choice([[], [b"x"], [b"0"], [b"NX"], [b"FNX"], [b"FIELDS"], [b"EX"]])
    return request


def other_request(rng: random.Random) -> list[bytes]:
    member, id = b"m%d" % rng.randrange(6), b"%d-%d" % (rng.randrange(40), rng.randrange(2))
    option = rng.choice([[], [b"WITHSCORE"], [b"withscore"], [b"x"], [b"WITHSCORE", b"x"]])
    return rng.choice(
        [
            [b"ZADD", b"z", b"%g" % (rng.randrange(9) / 2), member],
            [b"ZREM", b"z", member],
            [rng.choice([b"ZRANK", b"ZREVRANK"]), rng.choice([b"z", b"z", b"x", b"none"]), member, *option],
            [b"XADD", b"x", id, b"f", member],
            [b"XTRIM", b"x", b"MAXLEN", b"%d" % rng.randrange(3)],
            [b"XREAD", *rng.choice([[], [b"COUNT", b"5"]]), b"STREAMS", b"x", b"none", b"+", b"+"],
            [b"XGROUP", b"CREATE", b"x", b"g", b"0"],
            [b"XREADGROUP", b"GROUP", b"g", b"c", b"STREAMS", b"x", rng.choice([b"+", b">"])],
            [b"HSET", b"h", b"f", member],
            [b"HSCAN", rng.choice([b"h", b"none"]), b"0", b"NOVALUES", *rng.choice([[], [b"MATCH", b"g"], [b"COUNT"]])],
            [b"SCAN", b"0", b"NOVALUES"],
        ]
    )


@pytest.mark.system
@pytest.mark.other_server
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("names", [6, 700], ids=["small", "large"])
def test_random_commands_match_redis_8(redis_8, protocol, names):
    both, rng = Comparison(redis_8, protocol), random.Random(protocol * names)
    for _ in range(6000 if names < 100 else 1500):
        both.call(*(field_request(rng, names) if rng.random() < 0.8 else other_request(rng)))


@pytest.mark.system
@pytest.mark.other_server
@pytest.mark.parametrize("size", [1, 100], ids=["listpack", "hashtable"])
def test_dumps_with_field_ttls_are_interchangeable_with_redis_8(redis_8, size):
    both = Comparison(redis_8, 3)
    both.call(b"HSET", b"h", b"a", b"v" * size, b"b", b"2", b"c", b"3")
    both.call(b"HEXPIREAT", b"h", b"%d" % FAR_S, b"FIELDS", b"1", b"c")
    both.call(b"HEXPIRE", b"h", b"1000", b"FIELDS", b"1", b"a")
    assert both.call(b"HTTL", b"h", b"FIELDS", b"2", b"a", b"b") == b"*2\r\n:1000\r\n:-1\r\n"
    for dump in (both.theirs.call(b"DUMP", b"h"), both.ours.call(b"DUMP", b"h")):
        both.call(b"RESTORE", b"copy", b"0", decode(dump), b"REPLACE")
        assert decode(both.call(b"HEXPIRETIME", b"copy", b"FIELDS", b"2", b"b", b"c")) == [-1, FAR_S]
        both.call(b"HPEXPIRETIME", b"copy", b"FIELDS", b"1", b"a")
        both.call(b"OBJECT", b"ENCODING", b"copy")


@pytest.mark.system
@pytest.mark.other_server
def test_newer_command_metadata_matches_redis_8(redis_8):
    redis_8.client.call(b"HELLO", b"2")
    theirs, ours = rows(parsed(redis_8.client.call(b"COMMAND"))[0]), declared(newer=True)
    assert len(ours) == 14
    assert ours == {name: theirs.get(name) for name in ours}


def test_zrank_withscore_xread_plus_and_hscan_novalues_are_supported():
    store = RedisDriver()

    def call(line: str) -> object:
        return decode(store.call(*line.encode().split(), protocol=3))

    for line in ("ZADD z 1.5 a 2 b", "XADD x 1-0 f 1", "XADD x 2-0 f 2", "XADD x 3-0 f 3", "XDEL x 3-0", "HSET h f 1"):
        call(line)
    assert store.call(b"ZRANK", b"z", b"b", b"WITHSCORE") == b"*2\r\n:1\r\n$1\r\n2\r\n"
    assert store.call(b"ZREVRANK", b"z", b"a", b"WITHSCORE", protocol=3) == b"*2\r\n:1\r\n,1.5\r\n"
    assert store.call(b"ZRANK", b"z", b"none", b"WITHSCORE") == b"*-1\r\n"
    assert store.call(b"XREAD", b"STREAMS", b"x", b"+") == store.call(b"XREAD", b"STREAMS", b"x", b"1-0")
    assert call("XREAD STREAMS none +") is None
    assert call("HSCAN h 0 NOVALUES") == [b"0", [b"f"]]
