"""Strings and numbers against a real server."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from .beside import Beside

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
LIVES = [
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


def request(dice: random.Random) -> list[bytes]:
    key, value = dice.choice(KEYS), dice.choice([*NUMBERS, dice.randbytes(dice.randrange(20)), b"x" * 1500])
    number, other, life = dice.choice(NUMBERS), dice.choice(NUMBERS), dice.choice(LIVES)

    def options() -> list[bytes]:
        chosen = dice.sample(OPTIONS, dice.choice([0, 0, 1, 1, 2, 3]))
        return [
            w
            for o in chosen
            for w in ([o, dice.choice(LIVES)] if o.upper()[1:2] == b"X" and o.upper() not in (b"NX", b"XX") else [o])
        ]

    small = b"%d" % dice.randrange(-30, 30)
    return dice.choice(
        [
            [b"GET", key],
            [b"SET", key, value],
            [b"set", key, value, *options()],
            [b"GETEX", key, *options()],
            [b"SETNX", key, value],
            [b"SETEX", key, life, value],
            [b"PSETEX", key, life, value],
            [b"GETSET", key, value],
            [b"GETDEL", key],
            [b"MGET", key, dice.choice(KEYS), dice.choice(KEYS)],
            [b"MSET", key, value, dice.choice(KEYS), number],
            [b"MSETNX", key, value, dice.choice(KEYS), number],
            [b"MSET", key, value, number],
            [b"STRLEN", key],
            [b"APPEND", key, value],
            [b"INCR", key],
            [b"DECR", key],
            [b"INCRBY", key, number],
            [b"DECRBY", key, number],
            [b"INCRBYFLOAT", key, number],
            [b"INCRBYFLOAT", key, b"%.3f" % dice.uniform(-5, 5)],
            [b"GETRANGE", key, small, b"%d" % dice.randrange(-30, 30)],
            [b"SUBSTR", key, number, other],
            [b"SETRANGE", key, dice.choice([b"0", b"3", b"1100", number]), value[:30]],
            [dice.choice([b"get", b"set", b"incr", b"mset", b"nosuch", b"strlen"]), *[value[:40]] * dice.randrange(5)],
        ]
    )


@pytest.mark.long(keep=2)
@pytest.mark.parametrize("seed", range(4))
def test_replies_are_those_of_a_real_server(beside: Beside, seed: int):
    dice = random.Random(seed)
    for _ in range(3000):
        words = request(dice)
        if words[0] in (b"SETRANGE", b"SUBSTR") and words[2] == b"9223372036854775807":
            continue  # Redis adds up to a negative size there
        beside.call(*words)
