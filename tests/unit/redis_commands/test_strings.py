"""Compares string commands with Redis."""

import random

import pytest

lazy from .comparison import Comparison

KEYS = [b"a", b"b", b"c", b"", b"\x00\r\n"]
NUMBERS = [
    b"0",
    b"1",
    b"-1",
    b"7",
    b"10",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"9223372036854775808",
    b"1.5",
    b"x",
    b"",
]
NUMBERS += [
    b" 1",
    b"01",
    b"+1",
    b"-0",
    b"1e3",
    b"3.0e-2",
    b"inf",
    b"nan",
    b"0x10",
    b"1e400",
    b"-2.5",
    b"100000000000000000000.25",
]
TTLS = [
    b"1000",
    b"100000",
    b"0",
    b"-1",
    b"x",
    b"1.0",
    b"9223372036854775807",
    b"9223372036854775",
    b"9223372036854776",
    b"",
    b"9999999999999",
]
OPTIONS = [b"NX", b"xx", b"GET", b"KEEPTTL", b"PERSIST", b"bogus", b"EX", b"px", b"ExAt", b"PXAT"]


def request(rng: random.Random) -> list[bytes]:
    key, value = rng.choice(KEYS), rng.choice([*NUMBERS, rng.randbytes(rng.randrange(20)), b"x" * 1500])
    number, other, ttl = rng.choice(NUMBERS), rng.choice(NUMBERS), rng.choice(TTLS)

    def options() -> list[bytes]:
        chosen = rng.sample(OPTIONS, rng.choice([0, 0, 1, 1, 2, 3]))
        return [
            w
            for o in chosen
            for w in ([o, rng.choice(TTLS)] if o.upper()[1:2] == b"X" and o.upper() not in (b"NX", b"XX") else [o])
        ]

    small = b"%d" % rng.randrange(-30, 30)
    return rng.choice(
        [
            [b"GET", key],
            [b"SET", key, value],
            [b"set", key, value, *options()],
            [b"GETEX", key, *options()],
            [b"SETNX", key, value],
            [b"SETEX", key, ttl, value],
            [b"PSETEX", key, ttl, value],
            [b"GETSET", key, value],
            [b"GETDEL", key],
            [b"MGET", key, rng.choice(KEYS), rng.choice(KEYS)],
            [b"MSET", key, value, rng.choice(KEYS), number],
            [b"MSETNX", key, value, rng.choice(KEYS), number],
            [b"MSET", key, value, number],
            [b"STRLEN", key],
            [b"APPEND", key, value],
            [b"INCR", key],
            [b"DECR", key],
            [b"INCRBY", key, number],
            [b"DECRBY", key, number],
            [b"INCRBYFLOAT", key, number],
            [b"INCRBYFLOAT", key, b"%.3f" % rng.uniform(-5, 5)],
            [b"GETRANGE", key, small, b"%d" % rng.randrange(-30, 30)],
            [b"SUBSTR", key, number, other],
            [b"SETRANGE", key, rng.choice([b"0", b"3", b"1100", number]), value[:30]],
            [rng.choice([b"get", b"set", b"incr", b"mset", b"nosuch", b"strlen"]), *[value[:40]] * rng.randrange(5)],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.system(keep=2)
@pytest.mark.parametrize("seed", range(4))
def test_random_commands_match_redis(both: Comparison, seed: int):
    rng = random.Random(seed)
    for _ in range(3000):
        words = request(rng)
        if words[0] in (b"SETRANGE", b"SUBSTR") and words[2] == b"9223372036854775807":
            continue  # this offset overflows in Redis
        both.call(*words)
