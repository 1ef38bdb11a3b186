"""Compares SORT, LCS and OBJECT with Redis."""

import random

import pytest

lazy from .comparison import Comparison

SOURCES = [b"list", b"set", b"scores", b"none", b"w_1", b"words"]


def fill(both: Comparison, rng: random.Random) -> None:
    numbers = [b"%d" % number for number in rng.sample(range(200), 90)]
    both.call(b"RPUSH", b"list", *numbers)
    both.call(b"SADD", b"set", *numbers)
    both.call(b"RPUSH", b"words", b"b", b"a", b"", b"10", b"9", b"-1.5", b"inf")
    both.call(b"ZADD", b"scores", *(word for i, number in enumerate(numbers) for word in (b"%d" % i, number)))
    for i, number in enumerate(numbers):
        both.call(b"SET", b"u_" + number, b"%d" % i)
    for number in numbers[::2]:
        both.call(b"SET", b"w_" + number, b"%d.5" % rng.randrange(20))
        both.call(b"HSET", b"h_" + number, b"f", b"%d" % rng.randrange(20), b"", b"nameless")


def sort(rng: random.Random) -> list[bytes]:
    source = rng.choice(SOURCES)
    by = rng.choice([[], [], [b"BY", b"w_*"], [b"BY", b"h_*->f"], [b"by", b"nosort"], [b"BY", b"*"]])
    get = [b"GET", rng.choice([b"#", b"w_*", b"h_*->f", b"h_*->", b"nothing", b"set*", b"->*"])]
    limit = rng.choice([[], [b"LIMIT", b"%d" % rng.randrange(-2, 99), b"%d" % rng.randrange(-2, 99)], [b"LIMIT", b"1"]])
    alpha = [b"ALPHA"] * rng.randrange(2)
    if alpha and by in ([b"BY", b"w_*"], [b"BY", b"h_*->f"], [b"BY", b"*"]):  # the order of ties is unspecified
        source, by = rng.choice(SOURCES[:3]), [b"BY", b"u_*"]
    options = [
        by,
        limit,
        get * rng.choice([0, 0, 1, 2]),
        alpha,
        rng.choice([[], [b"DESC"], [b"asc"]]),
    ]
    stores = rng.random() < 0.3
    if source == b"set" and by == [b"by", b"nosort"] and not stores:
        options[0] = []  # unspecified order
    rng.shuffle(options)
    words = [word for option in options for word in option]
    return (
        [b"SORT", source, *words, b"STORE", b"target"]
        if stores
        else [rng.choice([b"SORT", b"SORT_RO"]), source, *words]
    )


@pytest.mark.long(keep=2)
@pytest.mark.system(keep=1)
@pytest.mark.parametrize("seed", range(3))
def test_sort_matches_redis(both: Comparison, seed: int):
    rng = random.Random(seed)
    fill(both, rng)
    for _ in range(2500):
        both.call(*sort(rng))
        both.call(b"LRANGE", b"target", b"0", b"-1")
    for wrong in ([b"BY"], [b"GET"], [b"STORE"], [b"LIMIT", b"0", b"x"], [b"SIDEWAYS"]):
        both.call(b"SORT", b"list", *wrong)
    both.call(b"SORT_RO", b"list", b"STORE", b"target")
    both.call(b"SORT", b"list", b"STORE", b"list")
    both.call(b"LRANGE", b"list", b"0", b"-1")


def test_lcs_matches_redis(both: Comparison):
    rng = random.Random(5)
    both.call(b"LPUSH", b"list", b"x")
    for _ in range(400):
        for key in (b"a", b"b"):
            both.call(b"SET", key, bytes(rng.choices(b"abcd", k=rng.randrange(30))))
        keys = rng.choice([[b"a", b"b"], [b"a", b"b"], [b"a", b"a"], [b"a", b"none"], [b"list", b"a"]])
        least = [b"MINMATCHLEN", rng.choice([b"2", b"0", b"-1", b"x"])]
        both.call(b"LCS", *keys)
        both.call(b"LCS", *keys, b"LEN")
        both.call(
            b"LCS", *keys, b"IDX", *rng.choice([[], least, least[:1]]), *rng.choice([[], [b"withmatchlen"], [b"LEN"]])
        )


def test_object_encoding_matches_redis(both: Comparison):
    for i, value in enumerate([b"1", b"-9223372036854775808", b"01", b"1.5", b"x" * 44, b"x" * 45, b""]):
        both.call(b"SET", b"s%d" % i, value)
    for i, members in enumerate(
        [[b"1", b"2"], [b"1", b"x"], [b"%d" % n for n in range(512)], [b"%d" % n for n in range(513)]]
    ):
        both.call(b"SADD", b"set%d" % i, *members)
        both.call(b"RPUSH", b"list%d" % i, *members)
        both.call(b"HSET", b"hash%d" % i, *(word for member in members for word in (member, b"v")))
        both.call(b"ZADD", b"scores%d" % i, *(word for member in members for word in (b"1", member)))
    both.call(b"HSET", b"long", b"f", b"v" * 65)
    both.call(b"ZADD", b"long-score", b"1", b"v" * 65)
    for key in both.ours.call(b"KEYS", b"*").split(b"\r\n")[2::2]:
        both.call(b"OBJECT", b"ENCODING", key)
    for words in ([b"ENCODING", b"none"], [b"refcount", b"set0"], [b"REFCOUNT"], [b"nosuch", b"x"], []):
        both.call(b"OBJECT", *words)
    assert b"+encoding: " in both.ours.call(b"OBJECT", b"HELP")
