"""Strings as bits against a real server."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from .beside import Beside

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


def offset(dice: random.Random) -> bytes:
    odd = [b"-1", b"x", b"", b"4294967296", b"#3"]
    return dice.choice(odd) if dice.random() < 0.05 else b"%d" % dice.randrange(dice.choice([8, 60, 300]))


def field(dice: random.Random) -> list[bytes]:
    kind = dice.choice(TYPES) if dice.random() < 0.97 else dice.choice([b"u64", b"i65", b"u0", b"8", b"i", b""])
    at = offset(dice) if dice.random() < 0.7 else b"#%d" % dice.randrange(9)
    number = dice.choice(NUMBERS) if dice.random() < 0.2 else b"%d" % dice.randrange(-300, 300)
    return dice.choice(
        [
            [b"GET", kind, at],
            [b"SET", kind, at, number],
            [b"INCRBY", kind, at, number],
            [b"INCRBY", kind, at, number],
            [b"OVERFLOW", dice.choice([b"WRAP", b"sat", b"FAIL", b"sat", b"x" if dice.random() < 0.1 else b"FAIL"])],
        ]
    )


def request(dice: random.Random) -> list[bytes]:
    key, other, bit = dice.choice(KEYS), dice.choice(KEYS[:3]), dice.choice([b"0", b"1", b"1", b"0", b"2", b"x"])
    start, end = (b"%d" % dice.randrange(-50, 50) for _ in range(2))
    span = dice.choice(
        [[], [start], [start, end], [start, end, b"BIT"], [start, end, b"byte"], [start, end, b"x"], [b"x", end]]
    )
    fields = [word for _ in range(dice.randrange(4)) for word in field(dice)]
    return dice.choice(
        [
            [b"SET", other, dice.randbytes(dice.choice([0, 1, 9, 40, 1200]))],
            [b"SET", other, dice.choice([b"\xff", b"\0"]) * dice.randrange(30)],
            [b"LPUSH", other, b"x"] if dice.random() < 0.1 else [b"GET", key],
            [b"DEL", other],
            [b"SETBIT", other, offset(dice), bit],
            [b"GETBIT", key, offset(dice)],
            [b"BITCOUNT", key, *span],
            [b"BITCOUNT", key, *span],
            [b"BITPOS", key, bit, *span],
            [b"BITPOS", key, bit, *span],
            [b"BITOP", dice.choice([b"AND", b"or", b"XOR"]), other, *dice.choices(KEYS, k=dice.randrange(1, 4))],
            [b"BITOP", dice.choice([b"NOT", b"NAND"]), other, *dice.choices(KEYS, k=dice.choice([1, 1, 2]))],
            [b"BITFIELD", other, *fields],
            [b"BITFIELD", other, *fields],
            [b"BITFIELD_RO", key, *fields],
            [b"BITFIELD_RO", key, b"GET", dice.choice(TYPES), offset(dice)],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.parametrize("seed", range(4))
def test_replies_are_those_of_a_real_server(beside: Beside, seed: int):
    dice = random.Random(seed)
    for _ in range(5000):
        beside.call(*request(dice))
        if dice.random() < 0.2:
            beside.call(b"GET", dice.choice(KEYS))
