"""Compares list, hash and set commands with Redis, on small and large collections."""

import random

import pytest

from tenure._dev.redis_driver import RedisDriver

lazy from .comparison import Comparison

KEYS = [b"a", b"b", b"c"]
NUMBERS = [b"0", b"1", b"-1", b"5", b"x", b"", b"1.5", b"9223372036854775807", b"-9223372036854775808", b"nan"]


def some(rng: random.Random, most: int) -> list[bytes]:
    return [b"%d" % rng.randrange(most) for _ in range(rng.choice([1, 1, 2, 5, 80 if rng.random() < 0.1 else 3]))]


def index(rng: random.Random) -> bytes:
    return rng.choice(
        [b"%d" % rng.randrange(-12, 12), b"%d" % rng.randrange(-200, 200), b"x" if rng.random() < 0.2 else b"0"]
    )


def list_request(rng: random.Random) -> list[bytes]:
    key, other, value = rng.choice(KEYS), rng.choice(KEYS), b"%d" % rng.randrange(8)
    side, other_side = (rng.choice([b"LEFT", b"right", b"up" if rng.random() < 0.1 else b"LEFT"]) for _ in range(2))
    count = rng.choice([[], [], [b"%d" % rng.randrange(-1, 5)], [b"300"], [b"x"], [b"1", b"2"]])
    options = rng.choice(
        [[], [b"RANK", index(rng)], [b"COUNT", b"%d" % rng.randrange(4)], [b"MAXLEN", b"%d" % rng.randrange(-1, 9)]]
    )
    more = rng.choice([[], [], [b"RANK", index(rng)], [b"COUNT", b"0"], [b"MAXLEN"]])
    return rng.choice(
        [
            [b"LPUSH", key, *some(rng, 8)],
            [b"RPUSH", key, *some(rng, 8)],
            [b"RPUSH", key, *some(rng, 8)],
            [b"LPUSHX", key, *some(rng, 8)],
            [b"RPUSHX", key, *some(rng, 8)],
            [b"LPOP", key, *count],
            [b"RPOP", key, *count],
            [b"LLEN", key],
            [b"LINDEX", key, index(rng)],
            [b"LRANGE", key, index(rng), index(rng)],
            [b"LRANGE", key, b"0", b"-1"],
            [b"LTRIM", key, index(rng), index(rng)] if rng.random() < 0.2 else [b"TYPE", key],
            [b"LSET", key, index(rng), b"x" * rng.choice([1, 900, 3000])],
            [b"LINSERT", key, rng.choice([b"BEFORE", b"after", b"beside"]), value, b"new"],
            [b"LREM", key, index(rng), value],
            [b"LPOS", key, value, *options, *more],
            [b"LMOVE", key, other, side, other_side],
            [b"RPOPLPUSH", key, other],
            [
                b"LMPOP",
                rng.choice([b"1", b"2", b"0", b"9", b"x"]),
                key,
                other,
                side,
                *rng.choice([[], [b"COUNT", b"2"], [b"COUNT", b"0"]]),
            ],
            [b"SET", key, b"v"] if rng.random() < 0.1 else [b"EXISTS", key],
            [b"DEL", key] if rng.random() < 0.3 else [b"EXISTS", key],
            [b"COPY", key, other, b"REPLACE"],
        ]
    )


def hash_request(rng: random.Random) -> list[bytes]:
    key, field = rng.choice(KEYS), b"f%d" % rng.randrange(100)
    pairs = [
        word for name in some(rng, 100) for word in (b"f" + name, rng.choice([*NUMBERS, b"7", b"2.5", b"v" * 1200]))
    ]
    return rng.choice(
        [
            [b"HSET", key, *pairs],
            [b"HSET", key, *pairs[:-1]],
            [b"HMSET", key, *pairs],
            [b"HSETNX", key, field, b"1"],
            [b"HGET", key, field],
            [b"HMGET", key, field, b"f1", b"f2"],
            [b"HDEL", key, *(b"f" + name for name in some(rng, 100))],
            [b"HEXISTS", key, field],
            [b"HLEN", key],
            [b"HSTRLEN", key, field],
            [b"HINCRBY", key, field, rng.choice(NUMBERS)],
            [b"HINCRBYFLOAT", key, field, rng.choice(NUMBERS)],
            [b"SET", key, b"v"] if rng.random() < 0.1 else [b"TYPE", key],
            [b"DEL", key] if rng.random() < 0.1 else [b"TYPE", key],
            [b"HRANDFIELD", b"none", *rng.choice([[], [b"2"], [b"-2", b"WITHVALUES"], [b"x"], [b"1", b"bogus"]])],
            [b"HGETALL", key],
            [b"HKEYS", key],
            [b"HVALS", key],
        ]
    )


def set_request(rng: random.Random) -> list[bytes]:
    key, other, third, member = rng.choice(KEYS), rng.choice(KEYS), rng.choice(KEYS), b"%d" % rng.randrange(40)
    return rng.choice(
        [
            [b"SADD", key, *some(rng, 40)],
            [b"SADD", key, *some(rng, 400)],
            [b"SREM", key, *some(rng, 40)],
            [b"SCARD", key],
            [b"SISMEMBER", key, member],
            [b"SMISMEMBER", key, member, b"1", b"2"],
            [b"SMOVE", key, other, member],
            [b"SMEMBERS", key],
            [b"SINTER", key, other, third],
            [b"SUNION", key, other],
            [b"SDIFF", key, other, third],
            [b"SINTERSTORE", third, key, other],
            [b"SUNIONSTORE", third, key, other],
            [b"SDIFFSTORE", third, key, other],
            [
                b"SINTERCARD",
                rng.choice([b"1", b"2", b"0", b"5", b"x"]),
                key,
                other,
                *rng.choice([[], [b"LIMIT", b"3"], [b"LIMIT", b"-1"]]),
            ],
            [b"SPOP", b"none", *rng.choice([[], [b"2"], [b"-1"], [b"x"], [b"1", b"2"]])],
            [b"SRANDMEMBER", b"none", *rng.choice([[], [b"2"], [b"-1"], [b"x"], [b"1", b"2"]])],
            [b"SET", key, b"v"] if rng.random() < 0.1 else [b"TYPE", key],
            [b"DEL", key] if rng.random() < 0.1 else [b"TYPE", key],
        ]
    )


UNORDERED = {b"HGETALL", b"HKEYS", b"HVALS", b"SMEMBERS", b"SINTER", b"SUNION", b"SDIFF"}


@pytest.mark.long(keep=6)
@pytest.mark.system(keep=2)
@pytest.mark.parametrize("request_of", [list_request, hash_request, set_request], ids=["lists", "hashes", "sets"])
@pytest.mark.parametrize("seed", range(3))
def test_random_commands_match_redis(both: Comparison, request_of, seed: int):
    rng = random.Random(seed)
    for _ in range(3000):
        words = request_of(rng)
        both.call(*words, sorted_reply=words[0] in UNORDERED)


def members(reply: bytes) -> list[bytes]:
    return reply.split(b"\r\n")[2::2]


def test_random_picks_come_from_the_collection_and_spop_removes_them(both: Comparison):
    everything = {b"m%d" % i for i in range(500)}
    both.ours.call(b"SADD", b"s", *everything)
    both.ours.call(b"HSET", b"h", *(word for m in everything for word in (m, m)))
    for count in (3, 300):
        chosen = members(both.ours.call(b"SRANDMEMBER", b"s", b"%d" % count))
        assert len(set(chosen)) == count
        assert set(chosen) < everything
        assert len(set(members(both.ours.call(b"HRANDFIELD", b"h", b"%d" % count)))) == count
    assert len(members(both.ours.call(b"SRANDMEMBER", b"s", b"-900"))) == 900
    taken = set(members(both.ours.call(b"SPOP", b"s", b"200")))
    assert len(taken) == 200
    assert set(members(both.ours.call(b"SMEMBERS", b"s"))) == everything - taken


def test_rotating_a_single_element_list_keeps_its_ttl(both: Comparison) -> None:
    both.call(b"RPUSH", b"l", b"a")
    both.call(b"EXPIRE", b"l", b"1000")
    both.call(b"RPOPLPUSH", b"l", b"l")
    assert both.call(b"PERSIST", b"l") == b":1\r\n"


def test_blmove_on_a_wrong_type_returns_a_single_error(both: Comparison) -> None:
    both.call(b"SET", b"k", b"v")
    assert both.call(b"BLMOVE", b"k", b"l", b"LEFT", b"LEFT", b"1").count(b"WRONGTYPE") == 1


@pytest.mark.parametrize("sides", [(b"up", b"LEFT"), (b"right", b"")])
def test_blmove_validates_directions_even_if_the_list_is_empty(both: Comparison, sides: tuple[bytes, bytes]) -> None:
    assert both.call(b"BLMOVE", b"k", b"l", *sides, b"1") == b"-ERR syntax error\r\n"


@pytest.mark.parametrize(("command", "end"), [(b"LMPOP", b"left"), (b"ZMPOP", b"MAX")])
def test_lmpop_and_zmpop_argument_errors_match_redis(both: Comparison, command: bytes, end: bytes) -> None:
    both.call(b"RPUSH", b"LMPOP", *(b"%d" % i for i in range(20)))
    both.call(b"ZADD", b"ZMPOP", *(b"%d" % (i // 2) for i in range(40)))
    endings = [b"", b"COUNT", b"count 2", b"COUNT 0", b"COUNT x", b"other 2", b"COUNT 2 COUNT 3", b"COUNT 0 more"]
    for keys in (b"2", b"0", b"1", b"3", b"9", b"x"):
        for word in (end, b"middle"):
            for ending in endings:
                both.call(command, keys, b"missing", command, word, *ending.split())


def test_lrem_and_lpos_handle_int64_min() -> None:
    """Versions of Redis differ here."""
    client, smallest = RedisDriver(), b"%d" % -(1 << 63)
    client.call(b"RPUSH", b"l", b"a", b"b", b"a")
    assert client.call(b"LPOS", b"l", b"a", b"RANK", smallest, b"COUNT", b"0") == b"*0\r\n"
    assert client.call(b"LREM", b"l", smallest, b"a") == b":2\r\n"
