"""Compares bitmap commands with Redis."""

import random

import pytest

lazy from .comparison import Comparison

KEYS = [b"a", b"b", b"c", b"none"]
NUMBERS = [
    b"0",
    b"1",
    b"-1",
    b"x",
    b"",
    b"255",
    b"-128",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"4611686018427387904",
]
TYPES = [b"u8", b"i8", b"u1", b"i1", b"u63", b"i64", b"i5", b"u13", b"i33"]


def offset(rng: random.Random) -> bytes:
    odd = [b"-1", b"x", b"", b"4294967296", b"#3"]
    return rng.choice(odd) if rng.random() < 0.05 else b"%d" % rng.randrange(rng.choice([8, 60, 300]))


def field(rng: random.Random) -> list[bytes]:
    kind = rng.choice(TYPES) if rng.random() < 0.97 else rng.choice([b"u64", b"i65", b"u0", b"8", b"i", b""])
    at = offset(rng) if rng.random() < 0.7 else b"#%d" % rng.randrange(9)
    number = rng.choice(NUMBERS) if rng.random() < 0.2 else b"%d" % rng.randrange(-300, 300)
    return rng.choice(
        [
            [b"GET", kind, at],
            [b"SET", kind, at, number],
            [b"INCRBY", kind, at, number],
            [b"INCRBY", kind, at, number],
            [b"OVERFLOW", rng.choice([b"WRAP", b"sat", b"FAIL", b"sat", b"x" if rng.random() < 0.1 else b"FAIL"])],
        ]
    )


def request(rng: random.Random) -> list[bytes]:
    key, other, bit = rng.choice(KEYS), rng.choice(KEYS[:3]), rng.choice([b"0", b"1", b"1", b"0", b"2", b"x"])
    start, end = (b"%d" % rng.randrange(-50, 50) for _ in range(2))
    span = rng.choice(
        [[], [start], [start, end], [start, end, b"BIT"], [start, end, b"byte"], [start, end, b"x"], [b"x", end]]
    )
    fields = [word for _ in range(rng.randrange(4)) for word in field(rng)]
    return rng.choice(
        [
            [b"SET", other, rng.randbytes(rng.choice([0, 1, 9, 40, 1200]))],
            [b"SET", other, rng.choice([b"\xff", b"\0"]) * rng.randrange(30)],
            [b"LPUSH", other, b"x"] if rng.random() < 0.1 else [b"GET", key],
            [b"DEL", other],
            [b"SETBIT", other, offset(rng), bit],
            [b"GETBIT", key, offset(rng)],
            [b"BITCOUNT", key, *span],
            [b"BITCOUNT", key, *span],
            [b"BITPOS", key, bit, *span],
            [b"BITPOS", key, bit, *span],
            [b"BITOP", rng.choice([b"AND", b"or", b"XOR"]), other, *rng.choices(KEYS, k=rng.randrange(1, 4))],
            [b"BITOP", rng.choice([b"NOT", b"NAND"]), other, *rng.choices(KEYS, k=rng.choice([1, 1, 2]))],
            [b"BITFIELD", other, *fields],
            [b"BITFIELD", other, *fields],
            [b"BITFIELD_RO", key, *fields],
            [b"BITFIELD_RO", key, b"GET", rng.choice(TYPES), offset(rng)],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.system(keep=1)
@pytest.mark.parametrize("seed", range(4))
def test_random_commands_match_redis(both: Comparison, seed: int):
    rng = random.Random(seed)
    for _ in range(5000):
        both.call(*request(rng))
        if rng.random() < 0.2:
            both.call(b"GET", rng.choice(KEYS))
