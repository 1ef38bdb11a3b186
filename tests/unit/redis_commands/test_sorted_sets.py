"""Sorted sets against a real server: random commands on a few keys, small sets and large ones."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from .beside import Beside

KEYS = [b"a", b"b", b"c"]
SCORES = [b"0", b"1", b"-1", b"2.5", b"1e20", b"0.1", b"inf", b"-inf", b"-3", b"7", b"x", b"", b"nan", b"1e400", b" 1"]
EDGES = [b"-inf", b"+inf", b"(1", b"(2.5", b"0", b"-1", b"(-3", b"1e400", b"", b"(", b"x", b"(x", b" 2", b"3 ", b"nan"]
MEMBER_EDGES = [b"-", b"+", b"[", b"(", b"[m1", b"(m1", b"[m30", b"(m5", b"[m9", b"m", b"", b"++"]


def members(dice: random.Random) -> list[bytes]:
    count = dice.choice([1, 1, 2, 5, 90 if dice.random() < 0.1 else 3])
    return [b"m%d" % dice.randrange(100) for _ in range(count)]


def scored(dice: random.Random) -> list[bytes]:
    plain = [b"%d" % dice.randrange(-9, 9), b"%.3f" % dice.uniform(-9, 9)]
    return [
        word for member in members(dice) for word in (dice.choice(SCORES if dice.random() < 0.04 else plain), member)
    ]


def rank(dice: random.Random) -> bytes:
    return dice.choice([b"%d" % dice.randrange(-120, 120), b"%d" % dice.randrange(-5, 5), b"0", b"-1", b"x"])


def some(dice: random.Random, *choices: list[bytes]) -> list[bytes]:
    return dice.choice([[], [], *choices])


def by_member(dice: random.Random) -> list[bytes]:
    """On a key of its own, where all scores are equal: Redis promises nothing for others."""
    low, high = dice.choice(MEMBER_EDGES), dice.choice(MEMBER_EDGES)
    limit = some(dice, [b"LIMIT", b"1", b"3"], [b"limit", b"0", b"-1"], [b"LIMIT", b"2"], [b"WITHSCORES"])
    return dice.choice(
        [
            [b"ZADD", b"lex", *(word for member in members(dice) for word in (b"0", member))],
            [b"ZADD", b"lex", *(word for member in members(dice) for word in (b"0", member))],
            [b"ZRANGEBYLEX", b"lex", low, high, *limit],
            [b"ZREVRANGEBYLEX", b"lex", high, low, *limit],
            [b"ZRANGE", b"lex", low, high, b"BYLEX", *limit],
            [b"ZRANGE", b"lex", high, low, b"rev", b"BYLEX", *limit],
            [b"ZLEXCOUNT", b"lex", low, high],
            [b"ZREMRANGEBYLEX", b"lex", low, high] if dice.random() < 0.2 else [b"ZCARD", b"lex"],
        ]
    )


def combination(dice: random.Random) -> list[bytes]:
    keys = [dice.choice([*KEYS, b"set"]) for _ in range(dice.randrange(1, 4))]
    count = b"%d" % len(keys) if dice.random() < 0.9 else dice.choice([b"0", b"-1", b"9", b"x", b"1"])
    weights = [dice.choice([b"1", b"2", b"-0.5", b"inf", b"0", b"x"]) for _ in keys]
    options = [
        *some(dice, [b"WEIGHTS", *weights], [b"WEIGHTS", *weights[1:]]),
        *some(dice, *([b"AGGREGATE", how] for how in (b"SUM", b"min", b"MAX", b"avg"))),
    ]
    scores, limit = some(dice, [b"WITHSCORES"]), some(dice, [b"LIMIT", b"2"], [b"LIMIT", b"-1"], [b"LIMIT"])
    return dice.choice(
        [
            [b"ZUNION", count, *keys, *options, *scores],
            [b"ZINTER", count, *keys, *options, *scores],
            [b"ZDIFF", count, *keys, *scores],
            [b"ZUNIONSTORE", dice.choice(KEYS), count, *keys, *options],
            [b"ZINTERSTORE", dice.choice(KEYS), count, *keys, *options, *(scores if dice.random() < 0.1 else [])],
            [b"ZDIFFSTORE", dice.choice(KEYS), count, *keys],
            [b"ZINTERCARD", count, *keys, *limit],
            [b"SADD", b"set", *members(dice)],
        ]
    )


def one_set(dice: random.Random) -> list[bytes]:
    key, member = dice.choice(KEYS), b"m%d" % dice.randrange(100)
    low, high = dice.choice(EDGES), dice.choice(EDGES)
    if dice.random() < 0.7:
        low, high = b"%d" % dice.randrange(-9, 3), b"%d" % dice.randrange(-3, 9)
    flags = dice.sample([b"NX", b"xx", b"GT", b"Lt", b"CH", b"INCR"], dice.choice([0, 0, 0, 1, 1, 2]))
    scores = some(dice, [b"WITHSCORES"])
    limit = some(dice, [b"LIMIT", b"1", b"3"], [b"limit", rank(dice), rank(dice)], [b"LIMIT", b"1"])
    count = some(dice, [b"2"], [b"0"], [b"-1"], [b"200"], [b"x"], [b"1", b"2"])
    return dice.choice(
        [
            [b"ZADD", key, *scored(dice)],
            [b"ZADD", key, *scored(dice)],
            [b"ZADD", key, *flags, *scored(dice)],
            [b"ZADD", key, b"INCR", b"%d" % dice.randrange(9), member],
            [b"ZADD", key, *flags, b"1"],
            [b"ZINCRBY", key, dice.choice(SCORES), member],
            [b"ZREM", key, *members(dice)],
            [b"ZCARD", key],
            [b"ZSCORE", key, member],
            [b"ZMSCORE", key, member, b"m1", b"m2"],
            [b"ZRANK", key, member],
            [b"ZREVRANK", key, member],
            [b"ZCOUNT", key, low, high],
            [b"ZRANGE", key, rank(dice), rank(dice), *scores, *limit[:3]],
            [b"ZRANGE", key, rank(dice), rank(dice), b"REV", *scores],
            [b"ZREVRANGE", key, rank(dice), rank(dice), *scores],
            [b"ZRANGEBYSCORE", key, low, high, *scores, *limit],
            [b"ZREVRANGEBYSCORE", key, high, low, *limit, *scores],
            [b"ZRANGE", key, low, high, b"BYSCORE", *limit, *scores],
            [b"ZRANGE", key, high, low, b"BYSCORE", b"REV", *limit, *scores],
            [b"ZRANGESTORE", dice.choice(KEYS), key, rank(dice), rank(dice), *some(dice, [b"REV"], [b"WITHSCORES"])],
            [b"ZRANGESTORE", dice.choice(KEYS), key, low, high, b"BYSCORE", *limit],
            [b"ZREMRANGEBYRANK", key, rank(dice), rank(dice)] if dice.random() < 0.2 else [b"TYPE", key],
            [b"ZREMRANGEBYSCORE", key, low, high] if dice.random() < 0.2 else [b"TYPE", key],
            [dice.choice([b"ZPOPMIN", b"ZPOPMAX"]), key, *count],
            [b"ZMPOP", dice.choice([b"1", b"2", b"0", b"9"]), key, b"b", dice.choice([b"MIN", b"max", b"mid"])],
            [b"ZMPOP", b"1", key, b"MAX", b"COUNT", dice.choice([b"3", b"0", b"x"]), *some(dice, [b"COUNT", b"1"])],
            [b"ZRANDMEMBER", b"none", *some(dice, [b"2"], [b"-2", b"WITHSCORES"], [b"x"], [b"1", b"bogus"])],
            [b"SET", key, b"v"] if dice.random() < 0.1 else [b"TYPE", key],
            [b"DEL", key] if dice.random() < 0.3 else [b"TYPE", key],
            [b"COPY", key, dice.choice(KEYS), b"REPLACE"],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.parametrize("seed", range(4))
def test_replies_are_those_of_a_real_server(beside: Beside, seed: int):
    dice = random.Random(seed)
    for _ in range(5000):
        beside.call(*dice.choice([one_set, one_set, one_set, combination, by_member])(dice))


def test_scores_order_as_numbers_do_and_there_is_one_zero(beside: Beside):
    scores = [-1e308, -2.5, -1.0, -5e-324, 0.0, 5e-324, 1.0, 1.5, 2.0, 1e17, 1e308]
    shuffled = random.Random(1).sample(scores, len(scores))
    beside.call(
        b"ZADD", b"z", b"inf", b"last", b"-inf", b"first", *(w for s in shuffled for w in (b"%r" % s, b"%r" % s))
    )
    beside.call(b"ZRANGE", b"z", b"0", b"-1", b"WITHSCORES")
    beside.ours.call(b"ZADD", b"zero", b"-0", b"m")
    assert beside.ours.call(b"ZSCORE", b"zero", b"m") == b"$1\r\n0\r\n"


def test_zrandmember_returns_distinct_members_with_their_scores(beside: Beside):
    beside.ours.call(b"ZADD", b"z", *(word for i in range(300) for word in (b"%d" % i, b"%d" % i)))
    reply = beside.ours.call(b"ZRANDMEMBER", b"z", b"100", b"WITHSCORES").split(b"\r\n")[2::2]
    assert reply[::2] == reply[1::2]
    assert len(set(reply)) == 100


@pytest.mark.parametrize("size", [2, 9, 300])
def test_lexical_ranges_over_different_scores(beside: Beside, size: int) -> None:
    """In a large set Redis's result depends on its random skip list, unless the scores rise with the members."""
    dice = random.Random(size)
    for _ in range(5):
        for rank, member in enumerate(sorted(b"m%d" % number for number in range(size))):
            beside.call(b"ZADD", b"lex", b"%d" % (rank // 3 if size > 128 else dice.randrange(4)), member)
        for _ in range(30):
            low, high = dice.choice(MEMBER_EDGES), dice.choice(MEMBER_EDGES)
            beside.call(b"ZRANGEBYLEX", b"lex", low, high)
            beside.call(b"ZREVRANGEBYLEX", b"lex", high, low)
            beside.call(b"ZLEXCOUNT", b"lex", low, high)
        beside.call(b"ZREMRANGEBYLEX", b"lex", b"[m1", b"(m5")
        beside.call(b"ZRANGE", b"lex", b"0", b"-1")
