"""Compares sorted set commands with Redis, on small and large sets."""

import random

import pytest

lazy from .comparison import Comparison

KEYS = [b"a", b"b", b"c"]
SCORES = [b"0", b"1", b"-1", b"2.5", b"1e20", b"0.1", b"inf", b"-inf", b"-3", b"7", b"x", b"", b"nan", b"1e400", b" 1"]
EDGES = [b"-inf", b"+inf", b"(1", b"(2.5", b"0", b"-1", b"(-3", b"1e400", b"", b"(", b"x", b"(x", b" 2", b"3 ", b"nan"]
MEMBER_EDGES = [b"-", b"+", b"[", b"(", b"[m1", b"(m1", b"[m30", b"(m5", b"[m9", b"m", b"", b"++"]


def members(rng: random.Random) -> list[bytes]:
    count = rng.choice([1, 1, 2, 5, 90 if rng.random() < 0.1 else 3])
    return [b"m%d" % rng.randrange(100) for _ in range(count)]


def scored(rng: random.Random) -> list[bytes]:
    plain = [b"%d" % rng.randrange(-9, 9), b"%.3f" % rng.uniform(-9, 9)]
    return [word for member in members(rng) for word in (rng.choice(SCORES if rng.random() < 0.04 else plain), member)]


def rank(rng: random.Random) -> bytes:
    return rng.choice([b"%d" % rng.randrange(-120, 120), b"%d" % rng.randrange(-5, 5), b"0", b"-1", b"x"])


def some(rng: random.Random, *choices: list[bytes]) -> list[bytes]:
    return rng.choice([[], [], *choices])


def by_member(rng: random.Random) -> list[bytes]:
    """Return a random lex command. All scores are equal, or Redis's result is unspecified."""
    low, high = rng.choice(MEMBER_EDGES), rng.choice(MEMBER_EDGES)
    limit = some(rng, [b"LIMIT", b"1", b"3"], [b"limit", b"0", b"-1"], [b"LIMIT", b"2"], [b"WITHSCORES"])
    return rng.choice(
        [
            [b"ZADD", b"lex", *(word for member in members(rng) for word in (b"0", member))],
            [b"ZADD", b"lex", *(word for member in members(rng) for word in (b"0", member))],
            [b"ZRANGEBYLEX", b"lex", low, high, *limit],
            [b"ZREVRANGEBYLEX", b"lex", high, low, *limit],
            [b"ZRANGE", b"lex", low, high, b"BYLEX", *limit],
            [b"ZRANGE", b"lex", high, low, b"rev", b"BYLEX", *limit],
            [b"ZLEXCOUNT", b"lex", low, high],
            [b"ZREMRANGEBYLEX", b"lex", low, high] if rng.random() < 0.2 else [b"ZCARD", b"lex"],
        ]
    )


def combination(rng: random.Random) -> list[bytes]:
    keys = [rng.choice([*KEYS, b"set"]) for _ in range(rng.randrange(1, 4))]
    count = b"%d" % len(keys) if rng.random() < 0.9 else rng.choice([b"0", b"-1", b"9", b"x", b"1"])
    weights = [rng.choice([b"1", b"2", b"-0.5", b"inf", b"0", b"x"]) for _ in keys]
    options = [
        *some(rng, [b"WEIGHTS", *weights], [b"WEIGHTS", *weights[1:]]),
        *some(rng, *([b"AGGREGATE", how] for how in (b"SUM", b"min", b"MAX", b"avg"))),
    ]
    scores, limit = some(rng, [b"WITHSCORES"]), some(rng, [b"LIMIT", b"2"], [b"LIMIT", b"-1"], [b"LIMIT"])
    return rng.choice(
        [
            [b"ZUNION", count, *keys, *options, *scores],
            [b"ZINTER", count, *keys, *options, *scores],
            [b"ZDIFF", count, *keys, *scores],
            [b"ZUNIONSTORE", rng.choice(KEYS), count, *keys, *options],
            [b"ZINTERSTORE", rng.choice(KEYS), count, *keys, *options, *(scores if rng.random() < 0.1 else [])],
            [b"ZDIFFSTORE", rng.choice(KEYS), count, *keys],
            [b"ZINTERCARD", count, *keys, *limit],
            [b"SADD", b"set", *members(rng)],
        ]
    )


def one_set(rng: random.Random) -> list[bytes]:
    key, member = rng.choice(KEYS), b"m%d" % rng.randrange(100)
    low, high = rng.choice(EDGES), rng.choice(EDGES)
    if rng.random() < 0.7:
        low, high = b"%d" % rng.randrange(-9, 3), b"%d" % rng.randrange(-3, 9)
    flags = rng.sample([b"NX", b"xx", b"GT", b"Lt", b"CH", b"INCR"], rng.choice([0, 0, 0, 1, 1, 2]))
    scores = some(rng, [b"WITHSCORES"])
    limit = some(rng, [b"LIMIT", b"1", b"3"], [b"limit", rank(rng), rank(rng)], [b"LIMIT", b"1"])
    count = some(rng, [b"2"], [b"0"], [b"-1"], [b"200"], [b"x"], [b"1", b"2"])
    return rng.choice(
        [
            [b"ZADD", key, *scored(rng)],
            [b"ZADD", key, *scored(rng)],
            [b"ZADD", key, *flags, *scored(rng)],
            [b"ZADD", key, b"INCR", b"%d" % rng.randrange(9), member],
            [b"ZADD", key, *flags, b"1"],
            [b"ZINCRBY", key, rng.choice(SCORES), member],
            [b"ZREM", key, *members(rng)],
            [b"ZCARD", key],
            [b"ZSCORE", key, member],
            [b"ZMSCORE", key, member, b"m1", b"m2"],
            [b"ZRANK", key, member],
            [b"ZREVRANK", key, member],
            [b"ZCOUNT", key, low, high],
            [b"ZRANGE", key, rank(rng), rank(rng), *scores, *limit[:3]],
            [b"ZRANGE", key, rank(rng), rank(rng), b"REV", *scores],
            [b"ZREVRANGE", key, rank(rng), rank(rng), *scores],
            [b"ZRANGEBYSCORE", key, low, high, *scores, *limit],
            [b"ZREVRANGEBYSCORE", key, high, low, *limit, *scores],
            [b"ZRANGE", key, low, high, b"BYSCORE", *limit, *scores],
            [b"ZRANGE", key, high, low, b"BYSCORE", b"REV", *limit, *scores],
            [b"ZRANGESTORE", rng.choice(KEYS), key, rank(rng), rank(rng), *some(rng, [b"REV"], [b"WITHSCORES"])],
            [b"ZRANGESTORE", rng.choice(KEYS), key, low, high, b"BYSCORE", *limit],
            [b"ZREMRANGEBYRANK", key, rank(rng), rank(rng)] if rng.random() < 0.2 else [b"TYPE", key],
            [b"ZREMRANGEBYSCORE", key, low, high] if rng.random() < 0.2 else [b"TYPE", key],
            [rng.choice([b"ZPOPMIN", b"ZPOPMAX"]), key, *count],
            [b"ZMPOP", rng.choice([b"1", b"2", b"0", b"9"]), key, b"b", rng.choice([b"MIN", b"max", b"mid"])],
            [b"ZMPOP", b"1", key, b"MAX", b"COUNT", rng.choice([b"3", b"0", b"x"]), *some(rng, [b"COUNT", b"1"])],
            [b"ZRANDMEMBER", b"none", *some(rng, [b"2"], [b"-2", b"WITHSCORES"], [b"x"], [b"1", b"bogus"])],
            [b"SET", key, b"v"] if rng.random() < 0.1 else [b"TYPE", key],
            [b"DEL", key] if rng.random() < 0.3 else [b"TYPE", key],
            [b"COPY", key, rng.choice(KEYS), b"REPLACE"],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.system(keep=1)
@pytest.mark.parametrize("seed", range(4))
def test_random_commands_match_redis(both: Comparison, seed: int):
    rng = random.Random(seed)
    for _ in range(5000):
        both.call(*rng.choice([one_set, one_set, one_set, combination, by_member])(rng))


def test_scores_sort_numerically_and_negative_zero_is_normalized(both: Comparison):
    scores = [-1e308, -2.5, -1.0, -5e-324, 0.0, 5e-324, 1.0, 1.5, 2.0, 1e17, 1e308]
    shuffled = random.Random(1).sample(scores, len(scores))
    both.call(b"ZADD", b"z", b"inf", b"last", b"-inf", b"first", *(w for s in shuffled for w in (b"%r" % s, b"%r" % s)))
    both.call(b"ZRANGE", b"z", b"0", b"-1", b"WITHSCORES")
    both.ours.call(b"ZADD", b"zero", b"-0", b"m")
    assert both.ours.call(b"ZSCORE", b"zero", b"m") == b"$1\r\n0\r\n"


def test_zrandmember_returns_distinct_members_with_their_scores(both: Comparison):
    both.ours.call(b"ZADD", b"z", *(word for i in range(300) for word in (b"%d" % i, b"%d" % i)))
    reply = both.ours.call(b"ZRANDMEMBER", b"z", b"100", b"WITHSCORES").split(b"\r\n")[2::2]
    assert reply[::2] == reply[1::2]
    assert len(set(reply)) == 100


@pytest.mark.parametrize("size", [2, 9, 300])
def test_lex_ranges_with_mixed_scores_match_redis(both: Comparison, size: int) -> None:
    """In a large set Redis's result depends on its random skip list, unless the scores rise with the members."""
    rng = random.Random(size)
    for _ in range(5):
        for rank, member in enumerate(sorted(b"m%d" % number for number in range(size))):
            both.call(b"ZADD", b"lex", b"%d" % (rank // 3 if size > 128 else rng.randrange(4)), member)
        for _ in range(30):
            low, high = rng.choice(MEMBER_EDGES), rng.choice(MEMBER_EDGES)
            both.call(b"ZRANGEBYLEX", b"lex", low, high)
            both.call(b"ZREVRANGEBYLEX", b"lex", high, low)
            both.call(b"ZLEXCOUNT", b"lex", low, high)
        both.call(b"ZREMRANGEBYLEX", b"lex", b"[m1", b"(m5")
        both.call(b"ZRANGE", b"lex", b"0", b"-1")
