"""Lists, hashes and sets against a real server: random commands on a few keys, small collections and large ones."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from .beside import Beside

KEYS = [b"a", b"b", b"c"]
NUMBERS = [b"0", b"1", b"-1", b"5", b"x", b"", b"1.5", b"9223372036854775807", b"-9223372036854775808", b"nan"]


def some(dice: random.Random, most: int) -> list[bytes]:
    return [b"%d" % dice.randrange(most) for _ in range(dice.choice([1, 1, 2, 5, 80 if dice.random() < 0.1 else 3]))]


def index(dice: random.Random) -> bytes:
    return dice.choice(
        [b"%d" % dice.randrange(-12, 12), b"%d" % dice.randrange(-200, 200), b"x" if dice.random() < 0.2 else b"0"]
    )


def list_request(dice: random.Random) -> list[bytes]:
    key, other, value = dice.choice(KEYS), dice.choice(KEYS), b"%d" % dice.randrange(8)
    side, other_side = (dice.choice([b"LEFT", b"right", b"up" if dice.random() < 0.1 else b"LEFT"]) for _ in range(2))
    count = dice.choice([[], [], [b"%d" % dice.randrange(-1, 5)], [b"300"], [b"x"], [b"1", b"2"]])
    options = dice.choice(
        [[], [b"RANK", index(dice)], [b"COUNT", b"%d" % dice.randrange(4)], [b"MAXLEN", b"%d" % dice.randrange(-1, 9)]]
    )
    more = dice.choice([[], [], [b"RANK", index(dice)], [b"COUNT", b"0"], [b"MAXLEN"]])
    return dice.choice(
        [
            [b"LPUSH", key, *some(dice, 8)],
            [b"RPUSH", key, *some(dice, 8)],
            [b"RPUSH", key, *some(dice, 8)],
            [b"LPUSHX", key, *some(dice, 8)],
            [b"RPUSHX", key, *some(dice, 8)],
            [b"LPOP", key, *count],
            [b"RPOP", key, *count],
            [b"LLEN", key],
            [b"LINDEX", key, index(dice)],
            [b"LRANGE", key, index(dice), index(dice)],
            [b"LRANGE", key, b"0", b"-1"],
            [b"LTRIM", key, index(dice), index(dice)] if dice.random() < 0.2 else [b"TYPE", key],
            [b"LSET", key, index(dice), b"x" * dice.choice([1, 900, 3000])],
            [b"LINSERT", key, dice.choice([b"BEFORE", b"after", b"beside"]), value, b"new"],
            [b"LREM", key, index(dice), value],
            [b"LPOS", key, value, *options, *more],
            [b"LMOVE", key, other, side, other_side],
            [b"RPOPLPUSH", key, other],
            [
                b"LMPOP",
                dice.choice([b"1", b"2", b"0", b"9", b"x"]),
                key,
                other,
                side,
                *dice.choice([[], [b"COUNT", b"2"], [b"COUNT", b"0"]]),
            ],
            [b"SET", key, b"v"] if dice.random() < 0.1 else [b"EXISTS", key],
            [b"DEL", key] if dice.random() < 0.3 else [b"EXISTS", key],
            [b"COPY", key, other, b"REPLACE"],
        ]
    )


def hash_request(dice: random.Random) -> list[bytes]:
    key, field = dice.choice(KEYS), b"f%d" % dice.randrange(100)
    pairs = [
        word for name in some(dice, 100) for word in (b"f" + name, dice.choice([*NUMBERS, b"7", b"2.5", b"v" * 1200]))
    ]
    return dice.choice(
        [
            [b"HSET", key, *pairs],
            [b"HSET", key, *pairs[:-1]],
            [b"HMSET", key, *pairs],
            [b"HSETNX", key, field, b"1"],
            [b"HGET", key, field],
            [b"HMGET", key, field, b"f1", b"f2"],
            [b"HDEL", key, *(b"f" + name for name in some(dice, 100))],
            [b"HEXISTS", key, field],
            [b"HLEN", key],
            [b"HSTRLEN", key, field],
            [b"HINCRBY", key, field, dice.choice(NUMBERS)],
            [b"HINCRBYFLOAT", key, field, dice.choice(NUMBERS)],
            [b"SET", key, b"v"] if dice.random() < 0.1 else [b"TYPE", key],
            [b"DEL", key] if dice.random() < 0.1 else [b"TYPE", key],
            [b"HRANDFIELD", b"none", *dice.choice([[], [b"2"], [b"-2", b"WITHVALUES"], [b"x"], [b"1", b"bogus"]])],
            [b"HGETALL", key],
            [b"HKEYS", key],
            [b"HVALS", key],
        ]
    )


def set_request(dice: random.Random) -> list[bytes]:
    key, other, third, member = dice.choice(KEYS), dice.choice(KEYS), dice.choice(KEYS), b"%d" % dice.randrange(40)
    return dice.choice(
        [
            [b"SADD", key, *some(dice, 40)],
            [b"SADD", key, *some(dice, 400)],
            [b"SREM", key, *some(dice, 40)],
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
                dice.choice([b"1", b"2", b"0", b"5", b"x"]),
                key,
                other,
                *dice.choice([[], [b"LIMIT", b"3"], [b"LIMIT", b"-1"]]),
            ],
            [b"SPOP", b"none", *dice.choice([[], [b"2"], [b"-1"], [b"x"], [b"1", b"2"]])],
            [b"SRANDMEMBER", b"none", *dice.choice([[], [b"2"], [b"-1"], [b"x"], [b"1", b"2"]])],
            [b"SET", key, b"v"] if dice.random() < 0.1 else [b"TYPE", key],
            [b"DEL", key] if dice.random() < 0.1 else [b"TYPE", key],
        ]
    )


UNORDERED = {b"HGETALL", b"HKEYS", b"HVALS", b"SMEMBERS", b"SINTER", b"SUNION", b"SDIFF"}


@pytest.mark.long(keep=6)
@pytest.mark.parametrize("request_of", [list_request, hash_request, set_request], ids=["lists", "hashes", "sets"])
@pytest.mark.parametrize("seed", range(3))
def test_replies_are_those_of_a_real_server(beside: Beside, request_of, seed: int):
    dice = random.Random(seed)
    for _ in range(3000):
        words = request_of(dice)
        beside.call(*words, sorted_reply=words[0] in UNORDERED)


def members(reply: bytes) -> list[bytes]:
    return reply.split(b"\r\n")[2::2]


def test_random_picks_come_from_the_collection_and_spop_removes_them(beside: Beside):
    everything = {b"m%d" % i for i in range(500)}
    beside.ours.call(b"SADD", b"s", *everything)
    beside.ours.call(b"HSET", b"h", *(word for m in everything for word in (m, m)))
    for count in (3, 300):
        chosen = members(beside.ours.call(b"SRANDMEMBER", b"s", b"%d" % count))
        assert len(set(chosen)) == count
        assert set(chosen) < everything
        assert len(set(members(beside.ours.call(b"HRANDFIELD", b"h", b"%d" % count)))) == count
    assert len(members(beside.ours.call(b"SRANDMEMBER", b"s", b"-900"))) == 900
    taken = set(members(beside.ours.call(b"SPOP", b"s", b"200")))
    assert len(taken) == 200
    assert set(members(beside.ours.call(b"SMEMBERS", b"s"))) == everything - taken


def test_a_rotated_list_of_one_element_keeps_its_ttl(beside: Beside) -> None:
    beside.call(b"RPUSH", b"l", b"a")
    beside.call(b"EXPIRE", b"l", b"1000")
    beside.call(b"RPOPLPUSH", b"l", b"l")
    assert beside.call(b"PERSIST", b"l") == b":1\r\n"


def test_a_blocking_move_from_another_type_is_refused_once(beside: Beside) -> None:
    beside.call(b"SET", b"k", b"v")
    assert beside.call(b"BLMOVE", b"k", b"l", b"LEFT", b"LEFT", b"1").count(b"WRONGTYPE") == 1


@pytest.mark.parametrize(("command", "end"), [(b"LMPOP", b"left"), (b"ZMPOP", b"MAX")])
def test_a_pop_from_several_keys_checks_its_arguments_as_redis_does(beside: Beside, command: bytes, end: bytes) -> None:
    beside.call(b"RPUSH", b"LMPOP", *(b"%d" % i for i in range(20)))
    beside.call(b"ZADD", b"ZMPOP", *(b"%d" % (i // 2) for i in range(40)))
    endings = [b"", b"COUNT", b"count 2", b"COUNT 0", b"COUNT x", b"other 2", b"COUNT 2 COUNT 3", b"COUNT 0 more"]
    for keys in (b"2", b"0", b"1", b"3", b"9", b"x"):
        for word in (end, b"middle"):
            for ending in endings:
                beside.call(command, keys, b"missing", command, word, *ending.split())
